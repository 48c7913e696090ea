// Move a sign-in link's token from the address into the form. Only the button submits it, so a preview or a
// prerendered page cannot use up the link.
function takeToken() {
  if (!location.hash.startsWith("#link_")) return;
  const form = document.getElementById("with-link");
  form.elements.key.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname + location.search);
  document.getElementById("with-key").hidden = true;
  form.hidden = false;
  form.querySelector("button").focus();
}

takeToken();
addEventListener("hashchange", takeToken);
