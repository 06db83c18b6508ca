// Localizes times, labels tables for phones, and warns when live updates stop.
"use strict";

const QUIET_ATTEMPTS_MAX = 4; // To reconnect. They take about 8 seconds.
const language = document.documentElement.lang;
const moment = new Intl.DateTimeFormat(language, { dateStyle: "medium", timeStyle: "short" });
const second = new Intl.DateTimeFormat(language, { dateStyle: "medium", timeStyle: "medium" });
const distance = new Intl.RelativeTimeFormat(language, { numeric: "always", style: "short" });
const UNITS = [["day", 86400], ["hour", 3600], ["minute", 60], ["second", 1]];

function ago(ms) {
  const seconds = Math.max(0, Math.round((Date.now() - ms) / 1000));
  const [unit, size] = UNITS.find(([, size]) => seconds >= size) ?? UNITS.at(-1);
  return distance.format(-Math.floor(seconds / size), unit);
}

function showTimes() {
  for (const time of document.querySelectorAll("time[data-ms], time[data-iso]")) {
    const ms = Number(time.dataset.ms ?? Date.parse(time.dataset.iso));
    const text = "ago" in time.dataset ? ago(ms) : ("precise" in time.dataset ? second : moment).format(ms);
    time.title = second.format(ms);
    if (time.textContent !== text) time.textContent = text;
  }
}

// On a phone, the style sheet shows each row of a wide list as a card, so that its state and its buttons are in view.
function labelCells() {
  for (const table of document.querySelectorAll(".scroll > table:has(thead):not(.models, .rounds, .selection *, .lepton-report *)")) {
    const headings = [...table.tHead.rows[0].cells].map((cell) => cell.textContent.trim());
    const hasControls = table.querySelector("tbody :is(.state, form)");
    if (headings.length < (hasControls ? 4 : 6)) continue;
    for (const cell of table.querySelectorAll(":scope > tbody > tr > *")) cell.dataset.label = headings[cell.cellIndex] ?? "";
  }
}

function show() {
  labelCells();
  showTimes();
  showCharts();
}

// A restart ends all sessions, and may change the port, so the daemon may never answer at this address again.
function showConnection(state) {
  for (const notice of document.querySelectorAll(".connection")) notice.hidden = notice.id !== state;
}

function onStreamError({ detail }) {
  if (detail.status === 401 || detail.status === 403) showConnection("signed-out");
  else showConnection(detail.connection?.attempt >= QUIET_ATTEMPTS_MAX ? "unreachable" : "stale");
}

// The server never sees the fragment, which names the open tab.
function keepFragment({ currentTarget: link }) {
  link.hash = location.hash;
}

document.addEventListener("htmx:after:swap", show);
document.addEventListener("htmx:sse:error", onStreamError);
document.addEventListener("htmx:error", () => showConnection("unreachable")); // A first connection is not retried.
document.addEventListener("htmx:sse:after:connection", () => showConnection("connected"));
document.querySelectorAll(".languages a").forEach((link) => link.addEventListener("click", keepFragment));
setInterval(showTimes, 1000);
show();
