// Adds conveniences to the page of a new key and to forms, which also work without them.
"use strict";

for (const button of document.querySelectorAll("[data-copies]")) {
  const source = document.getElementById(button.dataset.copies);
  const label = button.textContent;
  button.hidden = false;
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "Copied";
    } catch {
      getSelection().selectAllChildren(source);
      button.textContent = "Selected";
    }
    setTimeout(() => (button.textContent = label), 2000);
  });
}

// The forms of a page that returns from the browser's memory would count as copies of those that it has sent.
addEventListener("pageshow", (event) => event.persisted && document.querySelector("[name=nonce]") && location.reload());

// Otherwise, reloading the page would send its form again.
const reloads = document.querySelector("[data-reloads]");
if (reloads) history.replaceState(null, "", reloads.dataset.reloads);
