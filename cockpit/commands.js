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
  "drain": {words: node => ["drain", node], forecast: node => ["drain", "--dry-run", "--json", node]},
  "end-maintenance": {words: node => ["maintenance", node, "off"]},
};
const COMPLAINT = /^corolistener: /;
// Results with exit status 0, of text/node_text.py and cli/common/waiting.py.
const CAVEAT = /is in maintenance, but |; its power was cut/;
const EXIT_NOT_YET = 3;
const busy = new Set();  // the keys of the buttons whose question is open, or whose command runs

function buttonKey({action, subject}) {
  return `${action} ${subject}`;
}

// With the attribute `disabled`, a button would lose the focus, and a dialog could not return it.
function markBusyButtons(page) {
  for (const button of page.querySelectorAll("[data-action]")) {
    button.setAttribute("aria-disabled", busy.has(buttonKey(button.dataset)));
  }
}

function createElement(tag, className, ...children) {
  const element = Object.assign(document.createElement(tag), {className});
  element.append(...children);
  return element;
}

// Returns the nodes of a command's line. Commands between backticks become code, as in monitor/pages.py.
function markUpLine(line) {
  const text = line.replace(COMPLAINT, "");
  const parts = text.split("`");
  if (parts.length % 2 === 0) return [text];
  return parts.map((part, at) => at % 2 ? createElement("code", "", part) : part);
}

// Resolves to {lines, error}. `error` is null after a success. `onLine` gets the newest complete line.
function runCommand(words, onLine = () => {}) {
  let output = "";
  return new Promise(resolve => {
    const finish = error => resolve({lines: output.split("\n").filter(Boolean), error});
    cockpit.spawn(["corolistener", ...words], AS_ROOT)
      .stream(part => {
        output += part;
        if (output.includes("\n")) onLine(output.split("\n").at(-2));
      })
      .then(() => finish(null), finish);
  });
}

// Resolves to {text, warnings, vms, agreement}: what the dialog shows of a drain. Without `agreement`, it offers no button.
async function forecastDrain(words, label, name) {
  const {lines, error} = await runCommand(words);
  const complaints = lines.filter(line => COMPLAINT.test(line));
  let table;
  try {
    table = JSON.parse(lines.filter(line => !COMPLAINT.test(line)).join(""));
  } catch {
    return {text: `${name} cannot be drained now.`, warnings: lines.length ? lines : [error?.message ?? ""]};
  }
  const shown = {vms: table.vms, warnings: [...complaints, ...table.notes]};
  const staying = table.vms.filter(vm => vm.target === null).length;
  if (!table.vms.length) {
    return {...shown, text: `No VM needs to move. In maintenance, ${name} gets no VMs.`, agreement: "Start maintenance"};
  }
  if (!table.vms.some(vm => vm.tried)) return {...shown, text: `No VM can move off ${name}.`};
  if (!staying) return {...shown, text: `All VMs move off ${name}.`, agreement: label};
  const advice = `Shut ${staying === 1 ? "it" : "them"} down before you switch ${name} off.`;
  return {...shown, text: `${staying} of ${table.vms.length} VMs would stay. ${advice}`, agreement: label};
}

function createForecastRow(vm) {
  const row = document.getElementById("forecast-row").content.firstElementChild.cloneNode(true);
  const [name, target, note] = row.children;
  name.firstElementChild.textContent = vm.name;
  note.append(...markUpLine(vm.why));
  if (vm.target === null) {
    row.className = "warn";
    target.append(createElement("b", "", vm.tried ? "may stay" : "stays"));
  } else {
    target.dataset.label = "to";
    target.append(createElement("bdi", "", vm.target));
  }
  return row;
}

// Resolves to the chosen target, to "" without a choice, or to null if the user cancels.
async function askUser(action, label, {subject, name, node}) {
  const {text, agreement, warnings = [], vms = []} = action.forecast
    ? await forecastDrain(action.forecast(decodeURIComponent(subject)), label, name)
    : {text: action.question, agreement: label};
  const dialog = document.getElementById("question");
  if (dialog.open) return null;  // another question was opened during the forecast
  dialog.querySelector("h1").textContent = `${label} ${name}?`;
  document.getElementById("question-text").textContent = text;
  document.getElementById("warnings").replaceChildren(...warnings.map(line => createElement("li", "warn", ...markUpLine(line))));
  document.getElementById("forecast").hidden = !vms.length;
  dialog.querySelector("tbody").replaceChildren(...vms.map(createForecastRow));
  document.getElementById("agree").textContent = agreement ?? "";
  document.getElementById("agree").hidden = !agreement;
  document.getElementById("cancel").textContent = agreement ? "Cancel" : "Close";
  const choice = dialog.querySelector("select");
  const targets = [...document.querySelectorAll("#targets option")].filter(each => each.dataset.node !== node);
  choice.replaceChildren(new Option("Let the cluster choose the node", ""), ...targets.map(each => each.cloneNode(true)));
  choice.hidden = !action.hasTarget;
  dialog.returnValue = "";
  dialog.showModal();
  dialog.scrollTop = 0;  // the focus is on Cancel, but the VMs that stay are at the top
  await new Promise(resolve => dialog.addEventListener("close", resolve, {once: true}));
  return dialog.returnValue === "agreed" ? decodeURIComponent(choice.value) : null;
}

// Adds a line with the progress, and then with the result. Warnings and refusals stay until the user closes them.
async function runAndReport(words, title) {
  for (const success of document.querySelectorAll("#reports .ok")) success.remove();
  const report = document.getElementById("report").content.firstElementChild.cloneNode(true);
  const [heading, text, closer] = report.children;
  heading.textContent = title;
  text.textContent = "Waiting for the cluster…";
  closer.addEventListener("click", () => report.remove());
  document.getElementById("reports").append(report);

  const {lines, error} = await runCommand(words, line => text.replaceChildren(...markUpLine(line)));
  const kept = lines.filter((line, at) => COMPLAINT.test(line) || at === lines.length - 1);
  if (error && !error.exit_status) kept.push(`${error.message}. The cluster may still carry the command out.`);
  text.replaceChildren(...kept.map(line => createElement("span", "", ...markUpLine(line))));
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
  markBusyButtons(document);
  try {
    const target = action.question || action.forecast ? await askUser(action, label, data) : "";
    if (target !== null) await runAndReport(action.words(decodeURIComponent(data.subject), target), `${label}: ${data.name}`);
  } finally {
    busy.delete(buttonKey(data));
    markBusyButtons(document);
    refreshPage();
  }
}

document.addEventListener("click", onButtonClicked);
document.getElementById("cancel").addEventListener("click", () => document.getElementById("question").close());
document.getElementById("agree").addEventListener("click", event => {
  if (event.detail <= 1) document.getElementById("question").close("agreed");  // a double click must not answer its own question
});
