// Plots the charts that charts.py describes. uPlot is loaded only on pages that have one.
"use strict";

const WIDTHS = { bold: 2.25, thin: 1.1, dashed: 1.5 };
const ROUND_STEPS = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1e3, 2e3, 5e3, 1e4, 2e4, 5e4];
const VENDOR = new URL("vendor/", document.currentScript.src);
const plots = new Map();
let library;

async function showCharts() {
  for (const [element, plot] of plots) {
    if (!element.isConnected) { plot.destroy(); resizing.unobserve(element); plots.delete(element); }
  }
  if (!document.querySelector("[data-chart]")) return;
  await (library ??= Promise.all([
    loaded("link", { rel: "stylesheet", href: `${VENDOR}uPlot.min.css` }),
    loaded("script", { src: `${VENDOR}uPlot.iife.min.js` }),
  ]));
  for (const element of document.querySelectorAll("[data-chart]")) {
    if (element.shown !== element.dataset.chart) update(element);
  }
}

function update(element) {
  const chart = JSON.parse(element.shown = element.dataset.chart);
  const data = [chart.rounds, ...chart.series.map((series) => series.values)];
  const layout = JSON.stringify([chart.y, chart.series.map(({ label, colour, style }) => [label, colour, style])]);
  let plot = plots.get(element);
  const isZoomed = plot && (plot.scales.x.min > plot.data[0][0] || plot.scales.x.max < plot.data[0].at(-1));
  element.chart = chart;
  if (plot && element.layout === layout) {
    // New rounds keep the reader's zoom and hidden lines.
    plot.setData(data, !isZoomed);
    if (isZoomed) plot.redraw();
    return;
  }
  plot?.destroy();
  element.layout = layout;
  plots.set(element, plot = new uPlot(options(element), data, element));
  resizing.observe(element);
  plot.over.addEventListener("touchmove", ({ touches: [touch] }) => {
    const { left, top } = plot.over.getBoundingClientRect();
    plot.setCursor({ left: touch.clientX - left, top: touch.clientY - top });
  }, { passive: true });
  element.onkeydown = (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    const round = plot.data[0][(plot.cursor.idx ?? restingIndex(element.chart)) + step];
    if (round !== undefined) plot.setCursor({ left: plot.valToPos(round, "x"), top: 1 });
  };
}

function options(element) {
  const { chart } = element;
  const font = (weight) => `${weight} 12px ${getComputedStyle(element).fontFamily}`;
  const axis = { stroke: colour("quiet"), font: font(400), labelFont: font(500), labelSize: 18, ticks: { show: false } };
  // Without a cursor, the legend shows the best round, or else the latest.
  const legend = (format) => (plot, value, series, index) => format(plot.data[series][index ?? restingIndex(element.chart)]);
  return {
    ...size(element),
    padding: [22, 14, 0, 0],
    cursor: { y: false, points: { size: 7 } },
    legend: { markers: { dash: (_, at) => (chart.series[at - 1]?.style === "dashed" ? "dotted" : "solid") } },
    scales: {
      x: { time: false, range: (_, low, high) => (low === high ? [low - 1, high + 1] : [low, high]) },
      y: { range: valueRange },
    },
    axes: [
      { ...axis, label: chart.x, size: 24, grid: { show: false }, incrs: ROUND_STEPS },
      { ...axis, label: chart.y, size: 56, grid: { stroke: colour("rule"), width: 1 }, values: (_, ticks) => ticks.map(tick) },
    ],
    series: [
      { label: chart.x, value: legend(String) },
      ...chart.series.map((series, at) => ({
        label: series.label,
        stroke: colour(series.colour),
        width: WIDTHS[series.style],
        dash: series.style === "dashed" ? [5 * devicePixelRatio, 3 * devicePixelRatio] : undefined,
        // These gaps replace those at missing values, which the line spans.
        gaps: (plot) => breaks(plot, element.chart.series[at].segments),
        points: { show: (plot) => plot.data[at + 1].filter((value) => value !== null).length < 2, fill: colour(series.colour) },
        value: legend(metric),
      })),
    ],
    hooks: { draw: [(plot) => markSegments(plot, element.chart), (plot) => markBest(plot, element.chart)] },
  };
}

function restingIndex(chart) {
  if (chart.best !== null) return chart.rounds.indexOf(chart.best);
  const complete = chart.rounds.findLastIndex((_, at) => chart.series.every((series) => series.values[at] !== null));
  return complete < 0 ? chart.rounds.length - 1 : complete;
}

// uPlot would draw a constant between zero and twice its value, which gives an AUC of 0.9 an axis up to 1.8.
function valueRange(_, low, high) {
  if (low === null) return [null, null];
  const margin = low === high ? Math.abs(low) / 100 : 0;
  return uPlot.rangeNum(low - margin, high + margin, 0.1, true);
}

function breaks(plot, segments) {
  const position = (round) => Math.round(plot.valToPos(round, "x", true));
  return segments.slice(1).map((segment, at) => [position(segments[at].last), position(segment.first)]);
}

// Labels each segment that lacks members, if there is room, and draws those of one round as points.
function markSegments(plot, chart) {
  const { ctx, bbox } = plot;
  const px = devicePixelRatio;
  ctx.save();
  ctx.font = `600 ${12 * px}px ${getComputedStyle(plot.root).fontFamily}`;
  Object.assign(ctx, { textAlign: "left", textBaseline: "middle", strokeStyle: colour("card"), lineWidth: 4 * px, lineJoin: "round" });
  chart.series.forEach((series, at) => {
    if (!plot.series[at + 1].show || !series.segments.length) return;
    ctx.fillStyle = colour(series.colour);
    let freeFrom = 0;
    for (const { first, last, label } of series.segments) {
      if (first < plot.scales.x.min || first > plot.scales.x.max) continue;
      const x = plot.valToPos(first, "x", true);
      const y = plot.valToPos(series.values[chart.rounds.indexOf(first)], "y", true);
      if (first === last) ctx.fill(new Path2D(`M${x - 3 * px} ${y}a${3 * px} ${3 * px} 0 1 1 0 .01`));
      const { width } = ctx.measureText(label);
      const left = Math.min(x, ctx.canvas.width - width);
      if (!label || left < freeFrom) continue;
      const top = y + (y > bbox.top + bbox.height - 22 * px ? -14 : 14) * px;
      ctx.strokeText(label, left, top);
      ctx.fillText(label, left, top);
      freeFrom = left + width + 6 * px;
    }
  });
  ctx.restore();
}

function markBest(plot, chart) {
  const { ctx, bbox } = plot;
  const px = devicePixelRatio;
  const isVisible = (round) => round !== null && round >= plot.scales.x.min && round <= plot.scales.x.max;
  ctx.save();
  if (isVisible(chart.best)) {
    const x = plot.valToPos(chart.best, "x", true);
    Object.assign(ctx, { strokeStyle: colour("edge"), fillStyle: colour("ink"), lineWidth: px, textAlign: "center", textBaseline: "bottom" });
    ctx.font = `500 ${12 * px}px ${getComputedStyle(plot.root).fontFamily}`;
    ctx.setLineDash([2 * px, 3 * px]);
    ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`));
    const half = ctx.measureText(chart.bestLabel).width / 2;
    ctx.fillText(chart.bestLabel, Math.min(x, ctx.canvas.width - half), bbox.top - 4 * px);
  }
  ctx.setLineDash([]);
  chart.series.forEach((series, at) => {
    if (!isVisible(series.best) || !plot.series[at + 1].show) return;
    const y = plot.valToPos(series.values[chart.rounds.indexOf(series.best)], "y", true);
    Object.assign(ctx, { strokeStyle: colour(series.colour), fillStyle: colour("card"), lineWidth: 2 * px });
    ctx.beginPath();
    ctx.arc(plot.valToPos(series.best, "x", true), y, 4.5 * px, 0, 2 * Math.PI);
    ctx.fill();
    ctx.stroke();
  });
  ctx.restore();
}

const isPlain = (value) => value === 0 || (Math.abs(value) >= 0.01 && Math.abs(value) < 1e5);
const metric = (value) => (value == null ? "–" : isPlain(value) ? value.toFixed(3) : value.toExponential(2));
const tick = (value) => (isPlain(value) ? String(Number(value.toPrecision(6))) : Number(value.toPrecision(3)).toExponential());
// A chart in a hidden tab has no width yet.
const size = (element) => ({ width: element.clientWidth || 300, height: element.clientWidth < 400 ? 220 : 270 });

function colour(name) {
  // A canvas cannot resolve CSS variables or light-dark().
  const probe = document.createElement("i");
  probe.style.color = `var(--${name})`;
  document.body.append(probe);
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}

function loaded(name, attributes) {
  return new Promise((resolve, reject) => {
    document.head.append(Object.assign(document.createElement(name), { ...attributes, onload: resolve, onerror: reject }));
  });
}

const resizing = new ResizeObserver((entries) => requestAnimationFrame(() => {
  for (const { target } of entries) {
    const plot = plots.get(target);
    if (plot && target.clientWidth && plot.width !== target.clientWidth) plot.setSize(size(target));
  }
}));

matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  for (const element of plots.keys()) element.shown = element.layout = null;
  showCharts();
});
