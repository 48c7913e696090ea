// Refreshes the page's [data-live] regions when the store changes, and submits forms without navigating away.
// Forms and links also work without this script, through full page loads.
"use strict";
(() => {
  const REST_MS = 400; // the shortest pause between refreshes
  const STALE_MS = 14_000; // times such as "5 min ago" are refreshed this often
  const RETRY_MS = 3_000;
  const TYPED = "textarea, select, input:not([type=hidden], [type=checkbox], [type=radio], [type=submit])";
  const pauseButton = document.getElementById("hold");
  const status = document.getElementById("news");
  let paused = false;
  let etag = "";
  let pending = null;
  let waiting = null;
  let sending = 0; // forms in flight; a refresh of the old address could overwrite their result
  let pressed = false; // replacing an element between press and release would lose the click
  const setStatus = (text) => { if (status && status.textContent !== text) status.textContent = text; };
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const regions = () => [...document.querySelectorAll("[data-live]")];
  const rendered = new WeakMap(regions().map((region) => [region, region.innerHTML]));

  // Maps a name that identifies an element across renderings to that element.
  function named(root, selector) {
    const found = new Map();
    for (const node of root.querySelectorAll(selector)) {
      const label = node.matches("details") ? node.dataset.key || node.querySelector("summary").textContent
        : node.id || node.getAttribute("href") || node.getAttribute("aria-label") || node.getAttribute("name")
        || (node.matches("button, summary") ? node.textContent : node.className);
      const choice = node.matches("[type=checkbox], [type=radio], button") ? node.value : "";
      let name = [node.tagName, label, choice, node.form?.getAttribute("action"), node.closest("[data-key]")?.dataset.key].join("\n");
      while (found.has(name)) name += "+";
      found.set(name, node);
    }
    return found;
  }
  const STATEFUL = "a, button, input, select, textarea, details, summary, pre, [tabindex], [data-scroll]";
  const isEdited = (node) => node.matches("select")
    ? node.selectedIndex !== Math.max(0, [...node.options].findIndex((option) => option.defaultSelected))
    : node.value !== node.defaultValue;

  // Replaces the content of `region` around `kept`, which stays attached and so keeps its caret and keyboard.
  function replaceAround(region, newer, kept, twin) {
    const levels = [];
    for (; kept !== region && twin !== newer; kept = kept.parentNode, twin = twin.parentNode) levels.push([kept, twin]);
    if (kept !== region || twin !== newer) return false;
    for (const [node, other] of levels) {
      const siblings = [...other.parentNode.childNodes], index = siblings.indexOf(other);
      for (const sibling of [...node.parentNode.childNodes]) if (sibling !== node) sibling.remove();
      node.before(...siblings.slice(0, index));
      node.after(...siblings.slice(index + 1));
    }
    return true;
  }

  // Replaces a region, keeping typed text, choices, open sections, scroll positions and focus.
  // Returns false if that has to wait, because the user is working in the region.
  function replace(region, newer) {
    const selection = getSelection();
    if (!selection.isCollapsed && region.contains(selection.anchorNode) && !sending) return false;
    const focused = document.activeElement, twins = named(newer, STATEFUL);
    const pairs = [...named(region, STATEFUL)].filter(([name]) => twins.has(name)).map(([name, node]) => ({
      node, twin: twins.get(name), left: node.scrollLeft, top: node.scrollTop,
      atEnd: node.scrollTop > 0 && node.scrollHeight - node.scrollTop - node.clientHeight < 2,
    }));
    if (region.contains(focused) && focused.matches(TYPED) && !sending) {
      const twin = pairs.find(({ node }) => node === focused)?.twin;
      if (!twin || !replaceAround(region, newer, focused, twin)) return false;
    } else region.replaceChildren(...newer.childNodes);
    const moved = pairs.filter(({ twin }) => region.contains(twin));
    for (const { node, twin } of moved) {
      if (node.matches("details")) twin.open = node.open;
      else if (node.matches("[type=checkbox], [type=radio]")) { if (node.checked !== node.defaultChecked) twin.checked = node.checked; }
      else if (node.matches(TYPED) && isEdited(node)) twin.value = node.value;
    }
    updateSelection(); // reveals controls that may need the focus
    for (const { node, twin, left, top, atEnd } of moved) {
      if (left || top) twin.scrollTo(left, atEnd ? twin.scrollHeight : top);
      if (node === focused) twin.focus({ preventScroll: true });
    }
    return true;
  }

  // Updates the regions that differ from those in `text`. Returns true if none had to wait.
  function update(text) {
    const fresh = new DOMParser().parseFromString(text, "text/html");
    let complete = true, changed = false;
    for (const region of regions()) {
      const newer = fresh.querySelector(`[data-live="${CSS.escape(region.dataset.live)}"]`), html = newer?.innerHTML;
      if (!newer || !region.isConnected || html === rendered.get(region)) continue;
      if (replace(region, newer)) { rendered.set(region, html); changed = true; } else complete = false;
    }
    document.title = fresh.title;
    updateSelection();
    if (changed) document.dispatchEvent(new Event("tessera:updated"));
    return complete;
  }

  let deferred = null; // a rendering that could not be applied in full yet
  const apply = (text) => { deferred = !pressed && update(text) ? null : text; };

  async function get(url, controller, headers = {}) {
    const response = await fetch(url, { cache: "no-store", headers, signal: controller.signal });
    if (!response.ok && response.status !== 304) throw new Error(String(response.status));
    return response;
  }

  async function refresh() {
    pending = new AbortController();
    const response = await get(location.pathname + location.search, pending, etag ? { "if-none-match": etag } : {});
    if (response.status === 304) return;
    const text = await response.text();
    etag = response.headers.get("etag") || "";
    apply(text);
  }

  // Waits for changes and refreshes the page. A hidden or paused page holds no connection.
  async function follow() {
    const area = document.body.classList.contains("signed") ? "admin" : "board";
    const address = new URL(`../${area}/live`, document.querySelector("script[src*='/pages/live']").src).pathname;
    let version = document.body.dataset.version, refreshedAt = performance.now();
    for (;;) {
      let rest = REST_MS;
      try {
        if (!paused && !document.hidden && !sending) {
          const busy = document.querySelector(".spinner"); // a bulk change can end without a commit
          waiting = new AbortController();
          const latest = busy ? version : await (await get(`${address}?version=${version}`, waiting)).text();
          const began = performance.now();
          if (!sending && (busy || latest !== version || began - refreshedAt > STALE_MS)) {
            await refresh();
            version = latest;
            refreshedAt = performance.now();
            rest = Math.max(REST_MS, 3 * (refreshedAt - began)); // a slow page is refreshed less often
          }
          setStatus("");
        }
      } catch (error) {
        if (error.message === "401") return setStatus("You are signed out. Reload the page to sign in.");
        if (error.name !== "AbortError") {
          setStatus(error.message === "404" ? "This page no longer exists." : "Cannot reach the service. This page may be out of date.");
          rest = RETRY_MS;
        }
      }
      await sleep(Math.min(rest, STALE_MS));
    }
  }

  // Submits a [data-quiet] form with fetch and merges the resulting page into this one.
  async function send(event) {
    const form = event.target;
    if (!form.matches("form[data-quiet]") || event.defaultPrevented) return;
    event.preventDefault();
    pending?.abort();
    deferred = null;
    const button = event.submitter;
    const fields = new URLSearchParams(new FormData(form, button));
    if (button) button.disabled = true;
    sending += 1;
    try {
      const response = await fetch(form.getAttribute("action") || location.href, { method: "POST", body: fields, cache: "no-store" });
      const url = new URL(response.url);
      if (!response.ok || url.pathname !== location.pathname) {
        if (response.redirected) location.assign(response.url);
        else showError(await response.text());
        return;
      }
      history.replaceState(null, "", url.pathname + url.search);
      for (const node of form.querySelectorAll("input[type=checkbox]")) node.checked = false;
      for (const node of form.querySelectorAll("details[open]")) node.open = false;
      if (form.closest("[data-live]")) form.reset();
      etag = "";
      const notice = document.querySelector('[data-live="notice"]');
      if (notice) rendered.delete(notice); // clear any earlier error
      update(await response.text());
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
    if (message && notice) { notice.replaceChildren(message); message.scrollIntoView({ block: "nearest" }); }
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
  document.addEventListener("click", (event) => {
    for (const node of document.querySelectorAll("header details[open]")) node.open = node.contains(event.target);
  });
  document.addEventListener("toggle", (event) => {
    if (event.target.open) event.target.querySelector("[data-focus]")?.focus();
  }, true);
  document.addEventListener("pointerdown", (event) => { pressed = event.button === 0 && !event.target.closest("select"); });
  for (const type of ["pointerup", "pointercancel", "focusout", "selectionchange"]) {
    document.addEventListener(type, () => setTimeout(() => {
      if (type.startsWith("pointer")) pressed = false;
      if (deferred && !sending && !paused) apply(deferred);
    }, 50));
  }
  document.addEventListener("visibilitychange", () => waiting?.abort());
  if (pauseButton) {
    pauseButton.hidden = false;
    pauseButton.addEventListener("click", () => {
      paused = !paused;
      pauseButton.setAttribute("aria-pressed", String(paused));
      waiting?.abort();
    });
  }
  updateSelection();
  document.querySelector(".tabs [aria-current]")?.scrollIntoView({ inline: "center", block: "nearest" });
  if (document.body.dataset.version && document.querySelector("[data-live]")) follow();
})();
