// Keeps a tap or a key press from answering a question that has only just moved under it. The list changes
// with live updates and after each answer, so the buttons of a new or moved question pause for a moment.
"use strict";
(() => {
  const PAUSE_MS = 1200;
  const forms = () => [...document.querySelectorAll("form[data-question]")];
  let seen = new Map(); // each question's position, and when its pause ends
  let focused = null;

  const isPaused = (form) => performance.now() < (seen.get(form.dataset.question)?.until ?? Infinity);

  function show() {
    for (const form of forms()) form.classList.toggle("moved", isPaused(form));
  }

  function measure(pauseMs) {
    const until = performance.now() + pauseMs;
    seen = new Map(forms().map((form) => {
      const top = Math.round(form.getBoundingClientRect().top + scrollY);
      const before = seen.get(form.dataset.question);
      return [form.dataset.question, before?.top === top ? before : { top, until }];
    }));
    show();
    setTimeout(show, pauseMs + 20);
  }

  document.addEventListener("tessera:updated", () => {
    measure(PAUSE_MS);
    const form = document.activeElement?.closest("form[data-question]");
    if (form && form.dataset.question !== focused) document.activeElement.blur();
  });
  // A live update restores the focus by label, which two questions can share. Only the user's own moves count.
  for (const type of ["keyup", "pointerup"]) {
    document.addEventListener(type, () => {
      focused = document.activeElement?.closest("form[data-question]")?.dataset.question;
    });
  }
  document.addEventListener("submit", (event) => {
    if (event.target.dataset.question && isPaused(event.target)) event.preventDefault();
  }, true);
  measure(document.getElementById("answered") ? PAUSE_MS : 0);
})();
