// Localizes times, plots learning curves, uploads files, and warns when live updates stop.
"use strict";

const language = document.documentElement.lang;
const moment = new Intl.DateTimeFormat(language, { dateStyle: "medium", timeStyle: "short" });
const distance = new Intl.RelativeTimeFormat(language, { numeric: "always", style: "short" });
const UNITS = [["day", 86400], ["hour", 3600], ["minute", 60], ["second", 1]];

function ago(ms) {
  const seconds = Math.max(0, Math.round((Date.now() - ms) / 1000));
  const [unit, size] = UNITS.find(([, size]) => seconds >= size) ?? UNITS.at(-1);
  return distance.format(-Math.floor(seconds / size), unit);
}

function showTimes() {
  for (const time of document.querySelectorAll("time[data-ms]")) {
    const ms = Number(time.dataset.ms);
    const text = "ago" in time.dataset ? ago(ms) : moment.format(ms);
    if (time.textContent !== text) time.textContent = text;
  }
}

const charts = new Map();

async function showCurves() {
  for (const [figure, chart] of charts) {
    if (!figure.isConnected) { chart.destroy(); charts.delete(figure); }
  }
  const figure = document.querySelector("figure[data-curves]");
  if (!figure || figure.shown === figure.dataset.curves) return;
  if (!window.uPlot) {
    await loaded("link", { rel: "stylesheet", href: "/static/vendor/uPlot.min.css" });
    await loaded("script", { src: "/static/vendor/uPlot.iife.min.js" });
  }
  figure.shown = figure.dataset.curves;
  const curves = JSON.parse(figure.dataset.curves);
  charts.get(figure)?.destroy();
  charts.set(figure, draw(figure, curves));
}

function draw(figure, curves) {
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => resolved(`var(--${name})`);
  const rem = parseFloat(style.fontSize);
  const left = parseFloat(style.getPropertyValue("--name")) * rem;
  const orgs = [...document.querySelectorAll(".rounds tbody tr:not(.all) th")].map((cell) => cell.textContent.trim());
  const lines = Object.entries(curves.members).map(([org, values]) => [values, `c${orgs.indexOf(org) % 8}`, 1.25]);
  if (curves.together.some((value) => value !== null)) lines.push([curves.together, "ink", 2.5]);
  else lines.push([curves.here, "ink", 2.5]);
  const { first, last } = figure.dataset;
  const axis = { stroke: colour("quiet"), font: `${rem * 0.8}px system-ui`, ticks: { show: false } };
  return new uPlot({
    width: figure.clientWidth,
    height: figure.clientHeight,
    padding: [8, 0, 0, 0],
    cursor: { show: false },
    legend: { show: false },
    scales: { x: { time: false, range: [first - 0.5, Number(last) + 0.5] } },
    axes: [
      { ...axis, size: 24, grid: { show: false }, incrs: [1, 2, 5, 10, 20, 50] },
      { ...axis, size: left, gap: 10, grid: { stroke: colour("rule"), width: 1 } },
    ],
    series: [{}, ...lines.map(([, name, width]) => ({ stroke: colour(name), width, spanGaps: true, points: { show: curves.rounds.length < 2 } }))],
  }, [curves.rounds, ...lines.map(([values]) => values)], figure);
}

function resolved(value) {
  // A canvas cannot resolve CSS variables or light-dark().
  const probe = document.createElement("i");
  probe.style.color = value;
  document.body.append(probe);
  const colour = getComputedStyle(probe).color;
  probe.remove();
  return colour;
}

function loaded(name, attributes) {
  return new Promise((resolve, reject) => {
    document.head.append(Object.assign(document.createElement(name), { ...attributes, onload: resolve, onerror: reject }));
  });
}

function redraw() {
  for (const figure of charts.keys()) figure.shown = null;
  showCurves();
}

function show() {
  showTimes();
  showCurves();
}

// Files are uploaded separately first, because a form that needs confirmation is submitted twice.
async function send(event) {
  const form = event.target;
  if (form.method !== "post") return;
  const button = form.querySelector("button");
  const files = [...form.querySelectorAll("input[type=file]")].filter((input) => input.files.length);
  setTimeout(() => { button.disabled = true; });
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

async function upload(file) {
  const answer = await fetch(`/uploads/${encodeURIComponent(file.name)}`, { method: "POST", body: file });
  const text = await answer.text();
  if (answer.ok) return text;
  throw new Error(answer.headers.get("Content-Type")?.startsWith("text/plain") ? text : answer.statusText);
}

const stale = document.getElementById("stale");
document.addEventListener("htmx:after:swap", show);
document.addEventListener("htmx:sse:error", () => { stale.hidden = false; });
document.addEventListener("htmx:sse:after:connection", () => { stale.hidden = true; });
document.addEventListener("submit", send);
addEventListener("pageshow", () => document.querySelectorAll("button").forEach((button) => { button.disabled = false; }));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
addEventListener("resize", redraw);
setInterval(showTimes, 1000);
show();
