// Looks at the page again every few seconds and puts the parts that live in their places; sends forms without leaving the
// page. Without this script forms and links do the same by loading pages.
"use strict";
(() => {
  const SECONDS = 5;
  const hold = document.getElementById("hold");
  const news = document.getElementById("news");
  let held = false;
  let tag = "";
  let looking = null;
  const say = (text) => { if (news && news.textContent !== text) news.textContent = text; };
  const parts = (root) => root.querySelectorAll("[data-live]");

  // What a visitor has opened, ticked, typed or focused stays so.
  function put(fresh) {
    const focused = document.activeElement;
    const place = focused && focused.closest("[data-live]") ? way(focused) : null;
    for (const part of parts(document)) {
      const newer = fresh.querySelector(`[data-live="${part.dataset.live}"]`);
      if (!newer || newer.innerHTML === part.dataset.was) continue;
      const was = newer.innerHTML;
      if (part.contains(document.activeElement) && document.activeElement.matches("input[type=text], input:not([type]), textarea")) continue;
      const open = new Set([...part.querySelectorAll("details[open]")].map(named));
      const shut = new Set([...part.querySelectorAll("details:not([open])")].map(named));
      const ticked = new Set([...part.querySelectorAll("input:checked")].map((one) => one.value));
      part.replaceChildren(...newer.childNodes);
      part.dataset.was = was;
      for (const one of part.querySelectorAll("details")) one.open = open.has(named(one)) || (one.open && !shut.has(named(one)));
      for (const one of part.querySelectorAll("input[type=checkbox]")) one.checked = ticked.has(one.value);
    }
    document.title = fresh.title;
    if (place && !document.contains(focused)) find(place)?.focus({ preventScroll: true });
    ready();
  }
  const named = (one) => one.dataset.key || one.querySelector("summary").textContent;
  const way = (one) => [one.tagName, one.getAttribute("href") || one.getAttribute("aria-label") || one.value || one.textContent];
  const find = ([kind, name]) => [...document.querySelectorAll(kind)].find((one) => way(one)[1] === name);

  async function look() {
    if (held || document.hidden || looking) return;
    looking = new AbortController();
    try {
      const answer = await fetch(location.pathname + location.search, {
        cache: "no-store", headers: tag ? { "if-none-match": tag } : {}, signal: looking.signal,
      });
      if (answer.status === 401) say("You are signed out: load the page again.");
      else if (answer.status === 304) say("");
      else if (answer.ok) {
        tag = answer.headers.get("etag") || "";
        put(new DOMParser().parseFromString(await answer.text(), "text/html"));
        say("");
      } else throw new Error(String(answer.status));
    } catch (error) {
      if (error.name !== "AbortError") say("The service does not answer; what is shown is old.");
    }
    looking = null;
  }

  // A form that asks for it is sent from here; what the next page says is put into this one.
  async function send(event) {
    const form = event.target;
    if (!form.matches("form[data-quiet]") || event.defaultPrevented) return;
    event.preventDefault();
    looking?.abort();
    const button = event.submitter;
    const fields = new URLSearchParams(new FormData(form, button));
    if (button) button.disabled = true;
    try {
      const answer = await fetch(form.action, { method: "POST", body: fields, cache: "no-store" });
      const there = new URL(answer.url);
      if (!answer.ok || there.pathname !== location.pathname) {
        if (answer.redirected) location.assign(answer.url);
        else tell(await answer.text());
        return;
      }
      history.replaceState(null, "", there.pathname + there.search);
      for (const one of form.querySelectorAll("input[type=checkbox]")) one.checked = false;
      for (const one of form.querySelectorAll("details[open]")) one.open = false;
      tag = "";
      delete document.querySelector('[data-live="told"]')?.dataset.was; // an earlier refusal goes
      put(new DOMParser().parseFromString(await answer.text(), "text/html"));
      document.querySelector('[data-live="told"] [role=status]')?.scrollIntoView({ block: "nearest" });
    } catch {
      say("The service does not answer; perhaps nothing was done.");
    } finally {
      if (button) button.disabled = false;
    }
  }

  // A refusal, in the words of its page.
  function tell(text) {
    const said = new DOMParser().parseFromString(text, "text/html").querySelector("[role=alert]");
    const told = document.querySelector('[data-live="told"]');
    if (said && told) { told.replaceChildren(said); told.dataset.was = ""; said.scrollIntoView({ block: "nearest" }); }
  }

  // Picking tasks: how many there are, and each on the page at once.
  function ready() {
    const found = document.getElementById("found");
    if (!found) return;
    const picks = [...found.querySelectorAll("input[name=task]")];
    const number = picks.filter((one) => one.checked).length;
    const each = document.getElementById("each");
    if (each) {
      each.hidden = false;
      each.checked = number > 0 && number === picks.length;
      each.indeterminate = number > 0 && number < picks.length;
    }
    for (const one of found.querySelectorAll(".picked")) one.textContent = String(number);
    found.classList.add("scripted");
    found.classList.toggle("picking", number > 0);
  }

  document.addEventListener("submit", send);
  document.addEventListener("change", (event) => {
    if (event.target.id === "each") {
      for (const one of document.querySelectorAll("#found input[name=task]")) one.checked = event.target.checked;
    }
    ready();
  });
  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape") for (const one of document.querySelectorAll("details.menu[open]")) one.open = false;
  });
  document.addEventListener("visibilitychange", look);
  if (hold) {
    hold.hidden = false;
    hold.addEventListener("click", () => {
      held = !held;
      hold.setAttribute("aria-pressed", String(held));
      if (!held) look();
    });
  }
  ready();
  document.querySelector(".tabs [aria-current]")?.scrollIntoView({ inline: "center", block: "nearest" });
  setInterval(look, SECONDS * 1000);
})();
