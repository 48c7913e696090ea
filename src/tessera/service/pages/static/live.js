// Refreshes the page's [data-live] regions every few seconds, and submits forms without navigating away.
// Forms and links also work without this script, through full page loads.
"use strict";
(() => {
  const SECONDS = 5;
  const pauseButton = document.getElementById("hold");
  const status = document.getElementById("news");
  let paused = false;
  let etag = "";
  let pending = null;
  let sending = 0; // forms in flight; a refresh of the old address could overwrite their result
  const setStatus = (text) => { if (status && status.textContent !== text) status.textContent = text; };
  const parts = (root) => root.querySelectorAll("[data-live]");

  // Updates the live regions, preserving open sections, checkboxes, typed text and focus.
  function update(fresh) {
    const focused = document.activeElement;
    const focusSignature = focused && focused.closest("[data-live]") ? signature(focused) : null;
    for (const part of parts(document)) {
      const newer = fresh.querySelector(`[data-live="${part.dataset.live}"]`);
      if (!newer || newer.innerHTML === part.dataset.was) continue;
      const was = newer.innerHTML;
      if (part.contains(document.activeElement) && document.activeElement.matches("input[type=text], input:not([type]), textarea")) continue;
      const open = new Set([...part.querySelectorAll("details[open]")].map(detailsKey));
      const closed = new Set([...part.querySelectorAll("details:not([open])")].map(detailsKey));
      const checked = new Set([...part.querySelectorAll("input:checked")].map((node) => node.value));
      part.replaceChildren(...newer.childNodes);
      part.dataset.was = was;
      for (const node of part.querySelectorAll("details")) node.open = open.has(detailsKey(node)) || (node.open && !closed.has(detailsKey(node)));
      for (const node of part.querySelectorAll("input[type=checkbox]")) node.checked = checked.has(node.value);
    }
    document.title = fresh.title;
    if (focusSignature && !document.contains(focused)) find(focusSignature)?.focus({ preventScroll: true });
    updateSelection();
  }
  const detailsKey = (node) => node.dataset.key || node.querySelector("summary").textContent;
  const signature = (node) => [node.tagName, node.getAttribute("href") || node.getAttribute("aria-label") || node.value || node.textContent];
  const find = ([kind, name]) => [...document.querySelectorAll(kind)].find((node) => signature(node)[1] === name);

  async function refresh() {
    if (paused || document.hidden || pending || sending) return;
    pending = new AbortController();
    try {
      const response = await fetch(location.pathname + location.search, {
        cache: "no-store", headers: etag ? { "if-none-match": etag } : {}, signal: pending.signal,
      });
      if (response.status === 401) setStatus("You are signed out. Reload the page to sign in.");
      else if (response.status === 304) setStatus("");
      else if (response.ok) {
        etag = response.headers.get("etag") || "";
        update(new DOMParser().parseFromString(await response.text(), "text/html"));
        setStatus("");
      } else throw new Error(String(response.status));
    } catch (error) {
      if (error.name !== "AbortError") setStatus("Cannot reach the service. This page may be out of date.");
    }
    pending = null;
  }

  // Submits a [data-quiet] form with fetch and merges the resulting page into this one.
  async function send(event) {
    const form = event.target;
    if (!form.matches("form[data-quiet]") || event.defaultPrevented) return;
    event.preventDefault();
    pending?.abort();
    const button = event.submitter;
    const fields = new URLSearchParams(new FormData(form, button));
    if (button) button.disabled = true;
    sending += 1;
    try {
      const response = await fetch(form.action, { method: "POST", body: fields, cache: "no-store" });
      const url = new URL(response.url);
      if (!response.ok || url.pathname !== location.pathname) {
        if (response.redirected) location.assign(response.url);
        else showError(await response.text());
        return;
      }
      history.replaceState(null, "", url.pathname + url.search);
      for (const node of form.querySelectorAll("input[type=checkbox]")) node.checked = false;
      for (const node of form.querySelectorAll("details[open]")) node.open = false;
      etag = "";
      delete document.querySelector('[data-live="notice"]')?.dataset.was; // clear any earlier error
      update(new DOMParser().parseFromString(await response.text(), "text/html"));
      document.querySelector('[data-live="notice"] [role=status]')?.scrollIntoView({ block: "nearest" });
    } catch {
      setStatus("Cannot reach the service. Your change may not have been saved.");
    } finally {
      sending -= 1;
      if (button) button.disabled = false;
    }
  }

  // Copies the message from an error page into this page.
  function showError(text) {
    const message = new DOMParser().parseFromString(text, "text/html").querySelector("[role=alert]");
    const notice = document.querySelector('[data-live="notice"]');
    if (message && notice) { notice.replaceChildren(message); notice.dataset.was = ""; message.scrollIntoView({ block: "nearest" }); }
  }

  // Updates the count of selected tasks and the "select all" checkbox.
  function updateSelection() {
    const found = document.getElementById("found");
    if (!found) return;
    const checkboxes = [...found.querySelectorAll("input[name=task]")];
    const number = checkboxes.filter((node) => node.checked).length;
    const selectAll = document.getElementById("each");
    if (selectAll) {
      selectAll.hidden = false;
      selectAll.checked = number > 0 && number === checkboxes.length;
      selectAll.indeterminate = number > 0 && number < checkboxes.length;
    }
    for (const node of found.querySelectorAll(".picked")) node.textContent = String(number);
    found.classList.add("scripted");
    found.classList.toggle("picking", number > 0);
  }

  document.addEventListener("submit", send);
  document.addEventListener("change", (event) => {
    if (event.target.id === "each") {
      for (const node of document.querySelectorAll("#found input[name=task]")) node.checked = event.target.checked;
    }
    updateSelection();
  });
  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape") for (const node of document.querySelectorAll("details.menu[open]")) node.open = false;
  });
  document.addEventListener("visibilitychange", refresh);
  if (pauseButton) {
    pauseButton.hidden = false;
    pauseButton.addEventListener("click", () => {
      paused = !paused;
      pauseButton.setAttribute("aria-pressed", String(paused));
      if (!paused) refresh();
    });
  }
  updateSelection();
  document.querySelector(".tabs [aria-current]")?.scrollIntoView({ inline: "center", block: "nearest" });
  setInterval(refresh, SECONDS * 1000);
})();
