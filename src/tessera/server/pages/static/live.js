// Refreshes the page when the store changes, and submits forms without navigating away (see ../forms.py).
// All of <main> is kept up to date. A [data-live] region is replaced on its own, which leaves the rest untouched.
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
  const parse = (text) => new DOMParser().parseFromString(text, "text/html");
  const regions = () => [...document.querySelectorAll("[data-live]")];
  const rendered = new WeakMap(regions().map((region) => [region, region.innerHTML]));
  const main = document.querySelector("main");
  let renderedOutline = outline(main);
  let refused = null; // the latest error of a form: its element, and the form's identity

  // Returns the HTML that is outside every region.
  function outline(root) {
    const copy = root.cloneNode(true);
    for (const region of copy.querySelectorAll("[data-live]")) region.replaceChildren();
    return copy.innerHTML;
  }

  // Maps a name that identifies an element across renderings to that element.
  function named(root, selector) {
    const found = new Map();
    for (const node of root.querySelectorAll(selector)) {
      const label = node.matches("details") ? node.dataset.key || node.querySelector("summary").textContent
        : node.id || node.getAttribute("href") || node.getAttribute("aria-label") || node.getAttribute("name")
        || (node.matches("button, summary") ? node.textContent : node.className);
      const choice = node.matches("[type=checkbox], [type=radio], button") ? node.value : "";
      let name = [node.tagName, label, choice, node.form?.dataset.form, node.closest("[data-key]")?.dataset.key].join("\n");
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
      if (!focused.matches("select") && !isEdited(focused) && focused.value !== twin.defaultValue) focused.value = focused.defaultValue = twin.defaultValue;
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
    const fresh = parse(text);
    let complete = true, changed = false;
    const newerMain = fresh.querySelector("main"), newerOutline = outline(newerMain);
    if (newerOutline !== renderedOutline) {
      const inner = (root) => [...root.querySelectorAll("[data-live]")];
      const htmls = new Map(inner(newerMain).map((region) => [region.dataset.live, region.innerHTML]));
      complete = changed = replace(main, newerMain);
      if (complete) {
        renderedOutline = newerOutline;
        for (const region of inner(main)) rendered.set(region, htmls.get(region.dataset.live));
      }
    }
    for (const region of regions().filter((node) => !changed || !main.contains(node))) {
      const newer = fresh.querySelector(`[data-live="${CSS.escape(region.dataset.live)}"]`), html = newer?.innerHTML;
      if (!newer || !region.isConnected || html === rendered.get(region)) continue;
      if (replace(region, newer)) { rendered.set(region, html); changed = true; } else complete = false;
    }
    document.title = fresh.title;
    if (refused && !refused.alert.isConnected) placeRefusal();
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
    if (response.redirected) throw new Error("409"); // the address stands for another page by now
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
          setStatus(error.message === "404" ? "This page no longer exists."
            : error.message === "409" ? "This page is out of date. Reload it to see why." : "Cannot reach the service. This page may be out of date.");
          rest = RETRY_MS;
        }
      }
      await sleep(Math.min(rest, STALE_MS));
    }
  }

  const inFlight = new Set(); // by identity, because a refresh may replace the element

  // Submits a form with fetch, and shows its result, its error or its follow-up question.
  async function send(event) {
    const form = event.target, identity = form.dataset.form;
    if (!identity || form.matches("[data-plain]") || event.submitter?.matches("[formaction]") || event.defaultPrevented) return;
    event.preventDefault();
    if (inFlight.has(identity)) return;
    const fields = new URLSearchParams(new FormData(form, event.submitter));
    fields.set("_scripted", "1");
    pending?.abort();
    deferred = null;
    clearMessages();
    inFlight.add(identity);
    form.ariaBusy = "true";
    sending += 1;
    let isLeaving = false;
    try {
      const response = await fetch(form.getAttribute("action"), { method: "POST", body: fields, cache: "no-store" });
      if (response.status === 204) isLeaving = await succeed(form, new URL(response.headers.get("location"), location.href));
      else respond(form, parse(await response.text()), response.status);
    } catch {
      showRefusal(form, alertWith("Cannot reach the service. Your change may not have been saved."));
    } finally {
      sending -= 1;
      form.ariaBusy = null;
      if (!isLeaving) inFlight.delete(identity);
    }
  }

  // Empties a form that was accepted, and shows the page at `url`. Returns true if that is another page.
  async function succeed(form, url) {
    for (const each of form.closest("dialog") ? [form, asking] : [form]) each?.reset();
    form.closest("dialog")?.remove();
    const response = url.pathname === location.pathname && await fetch(url, { cache: "no-store" }).catch(() => null);
    if (!response?.ok || response.redirected) {
      location.assign(url);
      return true;
    }
    const text = await response.text(), fold = form.closest("details");
    if (fold?.matches(".menu, .new, .confirm, .edit")) {
      fold.open = false;
      fold.querySelector("summary").focus({ preventScroll: true });
    }
    history.replaceState(null, "", url.pathname + url.search);
    etag = "";
    update(text);
    const result = parse(text).getElementById("result");
    if (result) main.before(result);
    else main.querySelector("[role=status]")?.scrollIntoView({ block: "nearest" });
    return false;
  }

  let asking = null; // the form that the open dialog follows up on

  // Shows the part of `page` that concerns a form that was not accepted yet.
  function respond(form, page, httpStatus) {
    const followUp = page.querySelector(".follow-up");
    if (!followUp || followUp.querySelector("#refusal")) {
      const alert = page.querySelector("#refusal") ?? page.querySelector("main [role=alert]");
      return showRefusal(form, alert ?? alertWith(`The service responded with status ${httpStatus}. Your change may not have been saved.`));
    }
    asking = form.closest("dialog") ? asking : form;
    document.querySelector("dialog")?.remove();
    const dialog = document.createElement("dialog"), close = document.createElement("button");
    dialog.ariaLabel = page.querySelector("h1").textContent;
    close.className = "quiet close";
    close.textContent = "Close";
    close.addEventListener("click", () => dialog.close());
    dialog.addEventListener("close", () => { clearMessages(); dialog.remove(); });
    dialog.append(followUp, close);
    main.after(dialog);
    dialog.showModal();
  }

  function alertWith(message) {
    return Object.assign(document.createElement("p"), { className: "notice invalid", role: "alert", textContent: message });
  }

  function showRefusal(form, alert) {
    alert.id = "refusal";
    refused = { alert, identity: form.dataset.form };
    placeRefusal()?.focus({ preventScroll: true });
    alert.scrollIntoView({ block: "nearest" });
  }

  // Puts the latest error into its form, or at the top if that has gone. Returns the field that it names.
  function placeRefusal() {
    const form = document.querySelector(`form[data-form="${refused.identity}"]`);
    (form ?? main).prepend(refused.alert);
    const field = form?.querySelector(`[name="${CSS.escape(refused.alert.dataset.field ?? "")}"]`);
    field?.setAttribute("aria-invalid", "true");
    return field;
  }

  function clearMessages() {
    refused = null;
    for (const node of document.querySelectorAll("#result, #refusal")) node.remove();
    for (const node of document.querySelectorAll("[aria-invalid]")) node.removeAttribute("aria-invalid");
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
  addEventListener("pageshow", () => inFlight.clear()); // the Back button can restore this page
  updateSelection();
  document.querySelector(".tabs [aria-current]")?.scrollIntoView({ inline: "center", block: "nearest" });
  if (document.body.dataset.version && document.querySelector("[data-live]")) follow();
})();
