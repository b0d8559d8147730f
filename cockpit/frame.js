// Shows the pages of `corolistener web` inside Cockpit. The server runs as root on a private socket, as long as this page is open.
"use strict";

const AS_ROOT = {superuser: "require", err: "out"};
const REFRESH_MS = 1000, HIDDEN_REFRESH_MS = 15000, TIMEOUT_MS = 5000, RETRY_MS = 3000;
const NEEDS_ACCESS = "Turn on administrative access to see and change the cluster. " +
  "Press “Limited access”: at the top of a wide window, or in the menu “Session” at the bottom of a narrow one.";
let client = null, refreshTimer, newestRequest, shownAddress;
let otherHosts = "";  // the links of the last page, which must outlast this host

// Shows why the page is not current, and the way on. An empty text hides the notice.
function showNotice(text, wayOn = otherHosts) {
  const notice = document.getElementById("notice");
  const fresh = createElement("p", "");
  if (text) fresh.append(`${text} `, wayOn && wayOn.cloneNode(true));
  merge(notice.firstElementChild, fresh);
  notice.hidden = !text;
  document.body.classList.toggle("stale", Boolean(text || document.querySelector("#page.stale")));
}

// Starts the server, and again whenever it has ended. That also follows the changes of administrative access.
function startServer() {
  const socket = `/run/corolistener-cockpit-${crypto.getRandomValues(new Uint32Array(2)).join("-")}`;
  let output = "";
  cockpit.spawn(["corolistener", "web", "--socket", socket], AS_ROOT)
    .stream(part => {
      output = (output + part).slice(-4096);
      if (client || !output.includes(`serving ${socket}`)) return;
      output = "";
      client = cockpit.http({unix: socket, superuser: "require", headers: {Host: "localhost"}});
      refreshPage();
    })
    .always(error => {
      const reason = client ? "" : output.trim() || error?.message;
      client = newestRequest = null;
      document.getElementById("page").replaceChildren();
      document.getElementById("question").close();
      if (error?.problem === "access-denied") showNotice(NEEDS_ACCESS, "");
      else showNotice(`Connecting again… ${reason ?? ""}`);
      setTimeout(startServer, RETRY_MS);
    });
}

// Returns the server's address of the current page, such as /vms?state=off.
function currentAddress() {
  const address = new URL(location.hash.slice(1) || "/", "http://localhost");
  return address.pathname + address.search;
}

function showPage(html) {
  const answer = new DOMParser().parseFromString(html, "text/html");
  const fresh = answer.getElementById("page");
  if (!fresh) return showNotice(`No data: ${html}`);
  if (!document.querySelector(".symbols")) document.body.append(answer.querySelector(".symbols"));
  fresh.querySelector(".brand img").setAttribute("src", "icon.svg");
  for (const link of fresh.querySelectorAll("a[href]:not([target])")) {
    const address = new URL(link.getAttribute("href"), `http://localhost${currentAddress()}`);
    link.setAttribute("href", `#${address.pathname}${address.search}`);
  }
  markBusyButtons(fresh);
  otherHosts = fresh.querySelector("#way-on > *")?.cloneNode(true) ?? otherHosts;
  if (shownAddress === currentAddress()) {
    merge(document.getElementById("page"), fresh);
  } else {  // a merge would keep what was typed into the previous page
    document.getElementById("page").replaceWith(fresh);
    window.scrollTo(0, 0);
    shownAddress = currentAddress();
  }
  showNotice("");
}

function refreshPage() {
  clearTimeout(refreshTimer);
  if (!client) return;
  const request = newestRequest = client.get(currentAddress());
  const timeout = setTimeout(() => request.close("timeout"), TIMEOUT_MS);
  const finish = (html, error) => {
    clearTimeout(timeout);
    if (request !== newestRequest) return;
    refreshTimer = setTimeout(refreshPage, cockpit.hidden ? HIDDEN_REFRESH_MS : REFRESH_MS);
    if (html) showPage(html);
    else showNotice(`This host does not answer, so the page is stale. ${error?.message ?? ""}`);
  };
  request.then(html => finish(html), (error, html) => finish(html, error));  // "Not found" is a page too
}

function onFilterChanged(event) {
  const form = event.target.closest("#page form");
  if (!form) return;
  event.preventDefault();
  const query = String(new URLSearchParams(new FormData(form))).replaceAll("+", "%20");
  location.replace(`#/${form.getAttribute("action")}?${query}`);
  shownAddress = currentAddress();
}

// A console on this host opens in this session. Any other is an ordinary link.
function onConsoleClicked(event) {
  const path = event.target.closest("a.console")?.getAttribute("href");
  if (!path?.startsWith("/")) return;
  event.preventDefault();
  cockpit.jump(path);
}

// page.css has its dark colours in a media rule. Cockpit's choice replaces the condition of that rule.
const darkRule = [...document.styleSheets[0].cssRules].find(rule => rule.media?.mediaText.includes("prefers-color-scheme"));

function followTheme() {
  const style = localStorage.getItem("shell:style");
  darkRule.media.mediaText = {dark: "all", light: "not all"}[style] ?? "(prefers-color-scheme: dark)";
  document.documentElement.style.colorScheme = {dark: "dark", light: "light"}[style] ?? "light dark";
}

document.addEventListener("input", onFilterChanged);
document.addEventListener("submit", onFilterChanged);
document.addEventListener("click", onConsoleClicked);
document.addEventListener("DOMContentLoaded", startServer);
window.addEventListener("hashchange", refreshPage);
window.addEventListener("storage", followTheme);
cockpit.addEventListener("visibilitychange", refreshPage);
followTheme();
