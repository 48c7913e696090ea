// Keeps the session's path prefix in storage that only this origin can read, and adds it to a link that lacks it.
"use strict";
(() => {
  const { prefix, wanted } = document.currentScript.dataset;
  // One origin can have several services, under different paths.
  const name = `tessera-prefix:${new URL("..", document.currentScript.src).pathname.replace(prefix ?? "", "")}`;
  if (prefix) return localStorage.setItem(name, prefix);
  const stored = localStorage.getItem(name);
  if (!stored || location.pathname.includes(stored)) return;
  location.replace(new URL(`..${stored}${wanted}${location.search}${location.hash}`, document.currentScript.src));
})();
