// Keeps the page current: fetches it again, and merges the answer into it.
"use strict";

const EVERY_MS = 1000, TIMEOUT_MS = 5000, STALE_MS = 8000;
let updated = new Date(), timer, pending;

function offline(so) {
  document.getElementById("updated").textContent = updated.toISOString().slice(0, 19).replace("T", " ") + " UTC";
  document.getElementById("offline").hidden = !so;
  document.body.classList.toggle("stale", so);
  if (so && !document.title.startsWith("Stale")) document.title = "Stale · " + document.title;
}

function show(answer) {
  const page = document.getElementById("page"), fresh = answer?.getElementById("page");
  offline(!fresh);
  if (!fresh) return;
  if (fresh.dataset.edition !== page.dataset.edition) return location.reload();
  updated = new Date();
  document.title = answer.title;
  merge(page, fresh);
}

function update() {
  clearTimeout(timer);
  pending?.abort();
  const request = pending = new XMLHttpRequest();
  request.open("GET", location.pathname + location.search);
  request.responseType = "document";
  request.timeout = TIMEOUT_MS;
  request.onload = request.onerror = request.ontimeout = () => {
    timer = setTimeout(update, document.hidden ? 15 * EVERY_MS : EVERY_MS);
    show(request.response);
  };
  request.send();
}

function choose(event) {
  event.preventDefault();
  history.replaceState(null, "", "?" + new URLSearchParams(new FormData(event.target.closest("form"))));
  update();
}

document.documentElement.classList.add("scripted");
document.addEventListener("input", choose);
document.addEventListener("submit", choose);
document.addEventListener("visibilitychange", () => {
  if (document.hidden) return;
  document.body.classList.toggle("stale", new Date() - updated > STALE_MS);  // the device may have slept
  update();
});
timer = setTimeout(update, EVERY_MS);
