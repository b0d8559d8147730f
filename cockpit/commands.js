// Runs the command of a button (templates/buttons.html), and reports its progress. No shell is involved, and all output stays text.
"use strict";

const SHUTDOWN = "The guest is asked to shut down, for 5 minutes by default. Its power is not cut.";
const ACTIONS = {
  "start": {words: vm => ["vm", "start", "--", vm]},
  "stop": {words: vm => ["vm", "stop", "--", vm], question: `${SHUTDOWN} The VM stays off until you start it.`},
  "restart": {words: vm => ["vm", "restart", "--", vm], question: `${SHUTDOWN} Then it boots again.`},
  "dismiss": {words: vm => ["vm", "dismiss", "--", vm], question: "The VM stays down, and is no problem any more."},
  "migrate": {
    words: (vm, target) => ["vm", "migrate", ...(target ? ["--to", target] : []), "--", vm],
    question: "The guest keeps running.",
    hasTarget: true,
  },
  "drain": {words: node => ["drain", node], forecast: node => ["drain", "--dry-run", node]},
  "end-maintenance": {words: node => ["maintenance", node, "off"]},
};
const COMPLAINT = /^corolistener: /;
const CAVEAT = /is in maintenance, but |; its power was cut/;  // results of cli/vms/progress.py and waiting.py with exit status 0
const EXIT_NOT_YET = 3;
const busy = new Set();  // the keys of the buttons whose question is open, or whose command runs

function buttonKey({action, subject}) {
  return `${action} ${subject}`;
}

function disableBusyButtons(page) {
  for (const button of page.querySelectorAll("[data-action]")) button.disabled = busy.has(buttonKey(button.dataset));
}

// Resolves to {lines, error}. `error` is null after a success. `onLine` gets the newest complete line.
function runCommand(words, onLine = () => {}) {
  let output = "";
  return new Promise(resolve => {
    const finish = error => resolve({lines: output.split("\n").filter(Boolean), error});
    cockpit.spawn(["corolistener", ...words], AS_ROOT)
      .stream(part => {
        output += part;
        onLine(output.split("\n").at(-2) ?? "");
      })
      .then(() => finish(null), finish);
  });
}

// Resolves to the chosen target, to "" without a choice, or to null if the user cancels.
async function askUser(action, label, {subject, name, node}) {
  let text = action.question;
  if (action.forecast) {
    const {lines, error} = await runCommand(action.forecast(decodeURIComponent(subject)));
    text = lines.join("\n") || error?.message;
  }
  const dialog = document.getElementById("question");
  if (dialog.open) return null;  // another question was opened during the forecast
  dialog.querySelector("h1").textContent = `${label} ${name}?`;
  dialog.querySelector("p").textContent = text;
  dialog.querySelector("p").classList.toggle("forecast", Boolean(action.forecast));
  document.getElementById("agree").textContent = label;
  const choice = dialog.querySelector("select");
  const targets = [...document.querySelectorAll("#targets option")].filter(each => each.dataset.node !== node);
  choice.replaceChildren(new Option("Let the cluster choose the node", ""), ...targets.map(each => each.cloneNode(true)));
  choice.hidden = !action.hasTarget;
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise(resolve => dialog.addEventListener("close", resolve, {once: true}));
  return dialog.returnValue === "agreed" ? decodeURIComponent(choice.value) : null;
}

// Adds a line with the progress, and then with the result. Warnings and refusals stay until the user closes them.
async function runAndReport(words, title) {
  for (const success of document.querySelectorAll("#reports .ok")) success.remove();
  const report = document.getElementById("report").content.firstElementChild.cloneNode(true);
  const [heading, text, closer] = report.children;
  heading.textContent = title;
  text.textContent = "…";
  closer.addEventListener("click", () => report.remove());
  document.getElementById("reports").append(report);

  const {lines, error} = await runCommand(words, line => { text.textContent = line; });
  const kept = lines.filter((line, at) => COMPLAINT.test(line) || at === lines.length - 1);
  if (error && !error.exit_status) kept.push(`${error.message}. The cluster may still carry the command out.`);
  text.textContent = kept.map(line => line.replace(COMPLAINT, "")).join("\n");
  let tone = "ok";
  if (error && error.exit_status !== EXIT_NOT_YET) tone = "bad";
  else if (kept.some(line => COMPLAINT.test(line) || CAVEAT.test(line))) tone = "warn";
  report.classList.replace("idle", tone);
  closer.hidden = false;
}

async function onButtonClicked(event) {
  const button = event.target.closest("[data-action]");
  if (!button || event.detail > 1) return;  // after the first click of a double click, another button may be in this place
  const data = {...button.dataset};  // a refresh changes the button
  const label = button.textContent;
  const action = ACTIONS[data.action];
  if (busy.has(buttonKey(data))) return;
  busy.add(buttonKey(data));
  disableBusyButtons(document);
  try {
    const target = action.question || action.forecast ? await askUser(action, label, data) : "";
    if (target !== null) await runAndReport(action.words(decodeURIComponent(data.subject), target), `${label}: ${data.name}`);
  } finally {
    busy.delete(buttonKey(data));
    refreshPage();
  }
}

document.addEventListener("click", onButtonClicked);
document.getElementById("cancel").addEventListener("click", () => document.getElementById("question").close());
document.getElementById("agree").addEventListener("click", event => {
  if (event.detail <= 1) document.getElementById("question").close("agreed");  // a double click must not answer its own question
});
