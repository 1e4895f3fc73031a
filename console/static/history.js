// The charts of the last hours, drawn with uPlot, and the small lines of the first screen.
"use strict";

const HISTORY_MS = 10000; // the server adds a point this often
const CHART_HEIGHT = 170;
const ACCOUNTS = ["keys", "indexes", "fragmentation", "clients", "replication", "snapshots", "scripts", "queries", "namespaces", "forecast", "old_copy", "process"];
const CHARTS = [
  { title: "Requests per second", format: count, lines: { requests_s: "requests" } },
  { title: "Latency", format: (us) => time(Number(us.toPrecision(3))), lines: { p50_us: "p50", p99_us: "p99" } },
  { title: "Hit ratio", format: percent, lines: { hit_ratio: "hits" }, top: 1 },
  { title: "Memory of the primaries by account", format: size, lines: Object.fromEntries(ACCOUNTS.map((name) => [`account_${name}`, name.replace("_", " ")])), optional: true },
  { title: "Evictions per second", format: count, lines: { evictions_s: "evictions" } },
  { title: "Clients", format: count, lines: { clients: "connections" } },
  { title: "Replication lag", format: size, lines: { lag_bytes: "slowest replica" } },
  { title: "Keys", format: count, lines: { keys: "keys" } },
];
let past = null, pastAsked = { query: "", at: 0 }, plots = [];
const switchedOff = new Set(); // the figures that the user has hidden by a click on the legend

const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name);
const minute = (s, seconds) => new Date(1000 * s).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: seconds ? "2-digit" : undefined, hourCycle: "h23" });

// Resolves to whether `past` has changed.
async function fetchPast(wanted) {
  const query = `history?${new URLSearchParams({ shard: wanted.shard || "", seconds: wanted.seconds || 3600 })}`;
  if (pastAsked.query === query && Date.now() - pastAsked.at < HISTORY_MS) return false;
  const asked = pastAsked = { query, at: Date.now() };
  const found = await ask(query).catch((error) => ({ times: [], series: {}, shards: [], marks: [], trouble: error.message }));
  if (asked === pastAsked) past = found;
  return asked === pastAsked;
}

function sparkline(figure) {
  const values = (past?.series[figure] || []).filter((value) => value !== null);
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  const most = Math.max(...values, 1e-9);
  const drawn = document.createElementNS(svg.namespaceURI, "polyline");
  svg.setAttribute("viewBox", `0 0 ${Math.max(1, values.length - 1)} 30`);
  svg.setAttribute("preserveAspectRatio", "none");
  drawn.setAttribute("points", values.map((value, at) => `${at},${29 - 27 * value / most}`).join(" "));
  svg.append(drawn);
  return svg;
}

function drawMarks({ ctx, bbox, scales, valToPos }) {
  ctx.save();
  ctx.lineWidth = 1.5 * devicePixelRatio;
  for (const mark of past.marks.filter((each) => each.time_s >= scales.x.min && each.time_s <= scales.x.max)) {
    const x = valToPos(mark.time_s, "x", true);
    ctx.strokeStyle = cssValue(mark.kind === "failover" ? "--bad" : "--good");
    ctx.setLineDash((mark.kind === "failover" ? [6, 3] : [2, 3]).map((each) => each * devicePixelRatio));
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
  }
  ctx.restore();
}

function plot({ format, lines, top, optional }, place) {
  const figures = Object.keys(lines).filter((name, at) => !optional || !at || past.series[name].some(Boolean));
  const axis = { stroke: cssValue("--dim"), grid: { stroke: cssValue("--line"), width: 1 }, ticks: { show: false }, font: "12px system-ui, sans-serif" };
  // Without a pointer on the chart, the legend shows the latest values.
  const shown = (write) => (chart, value, series, index) => {
    const found = index === null ? chart.data[series].at(-1) : value;
    return found === null || found === undefined ? "–" : write(found);
  };
  const series = figures.map((name) => {
    const stroke = cssValue(`--series-${Object.keys(lines).indexOf(name)}`);
    return { label: lines[name], show: !switchedOff.has(name), stroke, width: 1.75, fill: figures.length === 1 ? `${stroke}22` : undefined, value: shown(format), points: { show: past.times.length < 3 } };
  });
  return new uPlot({
    width: place.clientWidth, height: CHART_HEIGHT, padding: [10, 30, 0, 0],
    cursor: { sync: { key: "history" }, y: false, drag: { x: false } },
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - 60), last] },
      // Sizes are shown in whole bytes, so a shorter axis would repeat its labels.
      y: { range: (_, __, most) => [0, top || Math.max(format === size ? 100 : 1, 1.1 * most)] },
    },
    axes: [
      { ...axis, size: 28, gap: 9, space: 75, values: (_, ticks, __, ___, step) => ticks.map((each) => minute(each, step < 60)) },
      { ...axis, size: 62, values: (_, ticks) => ticks.map((each) => format(each)) },
    ],
    series: [{ label: "at", value: shown((s) => minute(s, true)) }, ...series],
    hooks: { draw: [drawMarks], setSeries: [(_, at, { show }) => switchedOff[show ? "delete" : "add"](figures[at - 1])] },
  }, [past.times, ...figures.map((name) => past.series[name])], place);
}

function drawHistory() {
  if (route().view !== "history" || !past) return;
  const { shard } = $("history-form").elements;
  draw(shard, past.shards, (shards) => [["", "the cluster"], ...shards].map(([id, name]) => make("option", { value: id }, name)), "shards");
  shard.value = route().wanted.shard || "";
  const note = past.trouble ? `The history is incomplete: ${past.trouble}${/NOAUTH|NOPERM|WRONGPASS/.test(past.trouble) ? " A router records it as masteruser, and grapevine console with its own login. That user needs the permissions to view a cluster." : ""}` : past.times.length ? "" : "The first metrics appear within ten seconds.";
  draw($("history-note"), note, () => note ? make("p", { class: past.trouble ? "warn" : "dim" }, note) : null);
  draw($("marks"), past.marks, (marks) => marks.length ? [make("h3", {}, "Marked in the charts"), table(["time", "event", "detail"],
    marks.toReversed().map((each) => [clock(1000 * each.time_s), make("span", { class: `mark ${each.kind}` }, each.kind), each.text]))] : null);
  for (const each of plots) each.destroy();
  const charts = past.times.length ? CHARTS : [];
  if ($("charts").childElementCount !== charts.length) {
    $("charts").replaceChildren(...charts.map(({ title }) => make("div", { class: "card", role: "group", "aria-label": title }, make("h3", {}, title), make("div", {}))));
  }
  plots = charts.map((each, at) => plot(each, $("charts").children[at].lastChild));
}

const refreshHistory = async (wanted) => await fetchPast(wanted) && drawHistory();
views.history = {
  enter(wanted) {
    $("history-form").elements.seconds.value = wanted.seconds || "";
    pastAsked.at = 0;
    refreshHistory(wanted);
  },
  poll: refreshHistory,
};
$("history-form").addEventListener("change", () => go("history", formValues($("history-form"))));
addEventListener("resize", drawHistory);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawHistory);
