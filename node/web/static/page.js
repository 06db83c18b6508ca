// Localizes times, uploads files, keeps choices across live updates, and warns when those stop.
"use strict";

const UPLOADS = new URL("../uploads/", document.currentScript.src);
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

function show() {
  showTimes();
  showCharts();
}

// Files are uploaded separately first, because a form that needs confirmation is submitted twice.
async function send(event) {
  const form = event.target;
  if (form.method !== "post") return;
  const button = event.submitter ?? form.querySelector("button");
  const files = [...form.querySelectorAll("input[type=file]")].filter((input) => input.files.length);
  setTimeout(() => { button.disabled = true; });
  addKey(form);
  if (!files.length) return;
  event.preventDefault();
  for (const input of files) {
    try {
      const value = await upload(input.files[0]);
      input.replaceWith(Object.assign(document.createElement("input"), { type: "hidden", name: input.name, value }));
    } catch (error) {
      input.setCustomValidity(error.message);
      input.reportValidity();
      input.addEventListener("change", () => input.setCustomValidity(""), { once: true });
      setTimeout(() => { button.disabled = false; });
      return;
    }
  }
  form.submit();
}

// Reloading a proxy's error page sends the same key again, and the daemon then doesn't repeat the action.
function addKey(form) {
  form.querySelector("input[name=_key]")?.remove();
  const value = crypto.getRandomValues(new Uint32Array(4)).join("-");
  form.append(Object.assign(document.createElement("input"), { type: "hidden", name: "_key", value }));
}

async function upload(file) {
  const answer = await fetch(UPLOADS + encodeURIComponent(file.name), { method: "POST", body: file });
  const text = await answer.text();
  if (answer.ok) return text;
  // HTTP/2 has no status text, and an empty message would not be shown.
  const isOurs = text && answer.headers.get("Content-Type")?.startsWith("text/plain");
  throw new Error(isOurs ? text : `HTTP ${answer.status} ${answer.statusText}`);
}

// A live update that adds or removes an option would otherwise select another one. If the chosen one is gone, none is.
let choices = [];
document.addEventListener("htmx:before:swap", () => {
  choices = [...document.querySelectorAll("select[id]")].map(({ id, value }) => [id, value]);
});
document.addEventListener("htmx:after:swap", () => {
  for (const [id, value] of choices) {
    const select = document.getElementById(id);
    if (select && select.value !== value) select.value = value;
  }
});

const stale = document.getElementById("stale");
document.addEventListener("htmx:after:swap", show);
document.addEventListener("htmx:sse:error", () => { stale.hidden = false; });
document.addEventListener("htmx:sse:after:connection", () => { stale.hidden = true; });
document.addEventListener("submit", send);
addEventListener("pageshow", () => document.querySelectorAll("button").forEach((button) => { button.disabled = false; }));
setInterval(showTimes, 1000);
show();
