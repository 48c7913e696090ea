// Keeps the session's path prefix in storage that only this origin can read, and adds it to a link that lacks it.
"use strict";
(() => {
  const { prefix, wanted } = document.currentScript.dataset;
  if (prefix) return localStorage.setItem("tessera-prefix", prefix);
  const stored = localStorage.getItem("tessera-prefix");
  if (!stored || location.pathname.includes(stored)) return;
  location.replace(new URL(`..${stored}${wanted}${location.search}${location.hash}`, document.currentScript.src));
})();
