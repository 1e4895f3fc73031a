// The console's page. Data from the cluster is always inserted as text, never as markup.
"use strict";

const POLL_MS = 2000;
const SILENCE_MS = 10000; // without an answer for this long, the last picture no longer counts
const $ = (id) => document.getElementById(id);
const rendered = {}; // by element id: the data last rendered there
const views = {}; // by name: what to do on `enter`, at each `poll` and on `leave`
const lines = []; // command history
const chosen = new URLSearchParams(location.search).get("cluster") || ""; // under grapevine manage
let token = "", commands = null, timer = 0, state = null, latestAction = null, latestPoll = null;

function make(tag, attributes, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (name.startsWith("on")) made.addEventListener(name.slice(2), value);
    else if (value !== null && value !== undefined && value !== false) made.setAttribute(name, value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined));
  return made;
}

// Whether the user may run all these commands. A button that the nodes would refuse is left out.
const may = (...names) => !names.some((name) => state?.denied?.includes(name));

// Replaces an element's children, and restores the focus.
function replace(place, children) {
  const focused = place.contains(document.activeElement) ? document.activeElement.dataset.key : null;
  place.replaceChildren(...[children].flat(Infinity).filter(Boolean));
  if (focused) place.querySelector(`[data-key="${CSS.escape(focused)}"]`)?.focus();
}

// Renders only if the data has changed.
function draw(place, data, render, id = place.id) {
  const key = JSON.stringify(data);
  if (rendered[id] === key) return;
  rendered[id] = key;
  replace(place, render(data));
}

// Renders a response or its error, unless a later request for the same element has begun.
async function fillFrom(place, request, render, beforeError = null) {
  const turn = place.turn = (place.turn || 0) + 1, isCurrent = () => place.turn === turn;
  place.setAttribute("aria-busy", true);
  try {
    const data = await request(isCurrent);
    if (isCurrent()) replace(place, render(data));
  } catch (error) {
    if (isCurrent()) replace(place, [beforeError, make("p", { class: "bad", role: "alert" }, error.message)]);
  }
  if (isCurrent()) place.removeAttribute("aria-busy");
}

// Empties an element, and drops the response that is on its way there.
const clear = (place) => fillFrom(place, () => place.replaceChildren(), () => []);

// Like `fillFrom`, at each poll. On a phone, a table stays where the user has moved it.
async function refill(place, request, render) {
  const tables = () => [...place.querySelectorAll(".scroll")];
  let scrolled = [];
  if (place.ariaBusy) return;
  await fillFrom(place, request, (data) => {
    scrolled = tables().map((each) => each.scrollLeft);
    return render(data);
  });
  tables().forEach((each, at) => each.scrollTo(scrolled[at] || 0, 0));
}

// ------------------------------------------------------------------------------------------------ views

// A view's address is `#name?argument=value`.
function route() {
  const [, name, query] = location.hash.match(/^#?([^?]*)\??(.*)$/s);
  const known = [...document.querySelectorAll("[data-view]")].some((each) => each.dataset.view === name);
  return { view: known ? name : "overview", wanted: Object.fromEntries(new URLSearchParams(query)) };
}

function address(view, wanted) {
  const query = new URLSearchParams(Object.entries(wanted).filter(([name, value]) => value || (name === "key" && value === ""))).toString();
  return `#${view}${query && `?${query}`}`;
}

function go(view, wanted) {
  if (location.hash === address(view, wanted)) enter();
  else location.hash = address(view, wanted);
}

const formValues = (form) => Object.fromEntries(new FormData(form));
function setForm(form, values) {
  for (const each of form.elements) if (each.name) each.value = values[each.name] ?? "";
}

let entered = ""; // the shown view; empty until the cluster has answered
function enter() {
  if (!state?.members) {
    entered = ""; // the next answer enters the view
    return;
  }
  const { view, wanted } = route(), before = entered;
  entered = view;
  for (const each of document.querySelectorAll("[data-view]")) each.hidden = each.dataset.view !== view;
  for (const link of $("places").children) link.ariaCurrent = link.hash === `#${view}` ? "page" : null;
  if (before && before !== view) {
    views[before]?.leave?.();
    document.querySelector(`[data-view=${view}] > h2`)?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  views[view]?.enter?.(wanted);
  show(state);
}

// ---------------------------------------------------------------------------------------------- numbers

const two = (value) => value >= 100 ? Math.round(value) : Number(value.toPrecision(2));
const count = (value) => value === null || value === undefined ? "–" : value >= 1e6 ? `${(value / 1e6).toFixed(1)} M` : value >= 1e4 ? `${(value / 1e3).toFixed(1)} k` : `${two(value)}`;
const time = (us) => us === null || us === undefined ? "–" : us < 1000 ? `${us} µs` : us < 1e6 ? `${two(us / 1000)} ms` : `${two(us / 1e6)} s`;
// As in client/units.py: only none is 0%, and only all is 100%.
const percent = (part) => part === null || part === undefined ? "–" : part > 0 && part < 0.001 ? "<0.1%" : part > 0.999 && part < 1 ? ">99.9%"
  : `${Number((100 * part).toFixed(part < 0.01 || part > 0.9 ? 1 : 0))}%`;
const clock = (ms) => new Date(ms).toLocaleString([], { dateStyle: new Date(ms).toDateString() === new Date().toDateString() ? undefined : "medium", timeStyle: "medium", hourCycle: "h23" });
const age = (s) => s < 120 ? `${s} s` : s < 7200 ? `${Math.round(s / 60)} min` : s < 172800 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`;
const many = (count, what) => `${count} ${what}${count === 1 ? "" : "s"}`;
function size(bytes) {
  const units = ["B", "KB", "MB", "GB", "TB"];
  let at = 0;
  for (; bytes >= 1000 && at < 4; at++) bytes /= 1024; // as in maxmemory
  return `${at && bytes < 100 ? bytes.toFixed(1) : Math.round(bytes)} ${units[at]}`;
}

const atLeast = (text) => state.missing ? `≥ ${text}` : text; // for a sum over the shards

function numbers(totals) {
  const used = totals.memory_max_bytes ? `of ${size(totals.memory_max_bytes)}` : "no limit";
  const metrics = [
    ["requests per second", count(totals.requests_s), "requests_s"],
    ["latency, p50 / p99", `${time(totals.p50_us)} / ${time(totals.p99_us)}`, "p99_us"],
    [totals.hit_ratio_window_s ? `hit ratio, last ${age(totals.hit_ratio_window_s)}` : "hit ratio", percent(totals.hit_ratio), "hit_ratio"],
    [`memory, ${used}${totals.disk_bytes ? `; ${size(totals.disk_bytes)} on disk` : ""}`, atLeast(size(totals.memory_bytes)), "memory_bytes"],
    ["keys", atLeast(count(totals.keys)), "keys"],
    ...(totals.compression ? [[`compression, ${percent(totals.compression.time_share)} of the processor time`, `${totals.compression.factor.toFixed(1)} x`, "compression"]] : []),
    ["clients", count(totals.clients), "clients"],
  ];
  return metrics.map(([name, text, figure]) => make("a", { class: "card", href: "#history", title: "the last hour", "data-key": figure },
    make("span", { class: "dim" }, name), make("b", {}, text), sparkline(figure)));
}

function databases(found) {
  const rows = found.map((each) => [each.kind === "hidden" ? String(each.number) : databaseLink(each.number, String(each.number)), each.kind, count(each.keys), size(each.bytes), each.shard ? String(each.shard) : "all"]);
  return rows.length ? [make("h2", {}, "Databases"), table(["database", "kind", "#keys", "#memory", "shard"], rows)] : [];
}

views.overview = {
  async poll() {
    const redraw = () => state.totals && replace($("numbers"), numbers(state.totals));
    redraw();
    draw($("forecast"), state.forecast, forecast);
    draw($("databases"), state.databases, databases);
    if (await fetchPast({})) redraw();
  },
};

// -------------------------------------------------------------------------------------------------- map

// Dark enough for white text in every hue: the busier, the fuller the colour.
const colour = (shard, load = 1) => `hsl(${(265 + 137.5 * (shard - 1)) % 360} ${Math.round(15 + 40 * load)}% 28%)`;
const SLOTS = 16384;

// Slot ranges in order, including unserved gaps.
function withGaps(runs) {
  const found = [];
  let next = 0;
  for (const run of [...runs, { first: SLOTS, last: SLOTS }]) {
    if (run.first > next) found.push({ each: null, first: next, last: run.first - 1 });
    if (run.first < SLOTS) found.push(run);
    next = Math.max(next, run.last + 1);
  }
  return found;
}

function member(each) {
  const well = each.state === "ok" || each.state === "stand-alone";
  const data = each.requests_s === undefined ? [] : [
    make("span", {}, `${count(each.requests_s)}/s`),
    each.p99_us ? make("span", {}, `p99 ${time(each.p99_us)}`) : null,
    each.role === "router" ? null : make("span", {}, `${count(each.keys)} ${each.keys === 1 ? "key" : "keys"}, ${size(each.memory_bytes)}`),
    each.tier_state ? make("span", { class: each.tier_state === "failed" ? "bad" : "" }, `disk ${each.tier_state}, ${size(each.disk_bytes)} of ${size(each.disk_max_bytes)}`) : null,
    each.hot_keys ? make("span", { title: "keys with so many reads that replicas also serve them" }, many(each.hot_keys, "hot key")) : null,
    each.zone ? make("span", {}, `zone ${each.zone}`) : null,
    make("span", {}, `up ${age(each.uptime_s)}`),
  ];
  const take = each.role === "replica" && well && may("cluster|failover")
    ? make("button", { class: "small", "data-key": `take ${each.address}`, onclick: () => act({ name: "failover", node: each.address }) }, "make primary")
    : null;
  const room = each.memory_max_bytes + each.disk_max_bytes;
  return make("div", { class: "member" },
    make("p", {}, make("code", {}, each.address), make("b", {}, each.role), well ? null : make("span", { class: "bad" }, each.state), take),
    make("p", { class: "dim" }, data),
    each.memory_max_bytes && each.role !== "router" ? make("meter", { min: 0, max: room, high: 0.9 * room, value: each.memory_bytes + each.disk_bytes, title: each.tier_state ? "memory and disk" : "memory" }) : null);
}

function map({ members, slots, shape, single }) {
  const shards = new Map();
  for (const each of members) shards.set(each.shard, [...(shards.get(each.shard) || []), each]);
  const owners = members.filter((each) => each.part);
  const busiest = Math.max(...owners.map((each) => (each.requests_s || 0) / each.part), 1);
  const runs = owners.flatMap((each) => each.slots.split(" ").map((run) => {
    const [first, last] = run.split("-").map(Number);
    return { each, first, last: last ?? first };
  })).sort((a, b) => a.first - b.first);
  const bar = make("div", { class: "slots", title: "slots 0 to 16383; a stronger colour means more load" }, withGaps(runs).map(({ each, first, last }) => {
    const range = first === last ? `${first}` : `${first}-${last}`;
    const run = make("span", { class: each ? null : "unserved", title: `slots ${range}: ${each ? `shard ${each.shard}` : "not served"}` }, last - first > 800 ? each ? range : `${range} not served` : "");
    run.style.flexGrow = last - first + 1;
    if (each) run.style.background = colour(each.shard, (each.requests_s || 0) / each.part / busiest);
    return run;
  }));
  const cards = [...shards].map(([shard, copies]) => {
    const title = make("h3", {}, shard ? `Shard ${shard}` : copies.every((each) => each.role === "router") ? "Routers" : "Without a shard");
    if (shard) {
      title.prepend(make("i", { class: "swatch" }));
      title.firstChild.style.background = colour(shard);
    }
    return make("div", { class: "card" }, title, copies.map(member));
  });
  const even = slots && may("cluster|migrateslots") && (owners.length > 1 || shards.has(0))
    ? make("button", { class: "small", "data-key": "even", onclick: () => act({ name: "rebalance" }) }, "rebalance") : null;
  const copies = members.filter((each) => each.role === "replica").length;
  const primaries = members.filter((each) => each.role === "primary");
  const scale = may("cluster|shape") && (single || primaries.some((each) => each.state !== "stand-alone"))
    ? make("button", { class: "small", "data-key": "scale", onclick: () => propose({ name: "scale" }, "Shards add capacity for keys and writes. Replicas provide failover and can serve reads.", [
      { name: "shards", label: "Shards", type: "number", min: 1, max: 500, required: true, value: owners.length || primaries.length },
      { name: "replicas", label: "Replicas per shard", type: "number", min: 0, max: 5, required: true, value: Math.round(copies / Math.max(1, owners.length)) },
    ]) }, "scale") : null;
  return [make("h2", {}, "Map ", even, " ", scale), slots ? bar : null, shape ? make("p", { id: "shape", class: "warn" }, shape) : null, make("div", { class: "cards" }, cards)];
}

// --------------------------------------------------------------------------------------------- clusters

const levels = { available: "good", "create-failed": "bad" };

function costs({ currency, groups, error }) {
  if (error) return make("p", { class: "warn" }, error);
  const columns = { hourly: "per hour", node: "nodes", backup: "snapshots", traffic: "traffic", total: "this month" };
  const rows = groups.map((each) => [each.id, ...Object.keys(columns).map((key) => (each[key] || 0).toFixed(3))]);
  return make("div", { id: "costs" }, make("h2", {}, `Costs in ${currency}`),
    table(["cluster", ...Object.values(columns).map((name) => `#${name}`)], rows, "Nothing has run this month."));
}

function clusters({ clusters: data, costs: bill }) {
  const cards = data.map((each) => make("div", { class: "card" },
    make("h3", {}, make("a", { href: `?cluster=${encodeURIComponent(each.id)}` }, each.id), " ", make("span", { class: levels[each.status] || "warn" }, each.status),
      make("button", { class: "small", "data-key": `delete ${each.id}`, onclick: () => act({ name: "delete", cluster: each.id }) }, "delete")),
    make("p", { class: "dim" }, [each.engine, each.serverless ? "serverless" : each.node_type, many(each.shards, "shard"), many(each.shards * (1 + each.replicas), "node"), each.tls ? "TLS" : null, each.encrypts ? "encrypted files" : null, each.password ? "password" : null].filter(Boolean).join(", ")),
    each.why ? make("p", { class: "warn" }, each.why) : null,
    each.endpoints.map(({ name, address }) => make("p", { class: "endpoint" }, make("span", { class: "dim" }, name), make("code", {}, address),
      make("button", { class: "small", "data-key": `copy ${address}`, onclick: (event) => copy(address, event.target) }, "copy")))));
  return [make("h2", {}, "Clusters ", make("button", { class: "small", "data-key": "create", onclick: create }, "create")),
    cards.length ? make("div", { class: "cards" }, cards) : make("p", { class: "dim" }, "No clusters yet."), bill ? costs(bill) : ""];
}

async function create() {
  const action = latestAction = {};
  const { engines, node_types: types } = await ask("offers").catch((error) => notify(error.message, "bad")) ?? {};
  if (!engines || action !== latestAction) return;
  propose({ name: "create" }, "Create a cluster.", [
    { name: "id", label: "Name", required: true, pattern: "[A-Za-z](-?[A-Za-z0-9])*", maxlength: 40, placeholder: "prod", autocapitalize: "off" },
    { name: "engine", label: "Engine", choices: engines.map((each) => [each, each]), value: engines.find((each) => each.startsWith("redis")) },
    { name: "node_type", label: "Node type (memory limit per node)", choices: types, value: "cache.t4g.small" },
    { name: "shards", label: "Shards (for memcached: nodes)", type: "number", min: 1, max: 100, required: true, value: 1 },
    { name: "replicas", label: "Replicas per shard", type: "number", min: 0, max: 5, required: true, value: 1 },
    { name: "tls", label: "Encryption", choices: [["", "none"], ["yes", "TLS"], ["all", "TLS and encryption at rest"]] },
    { name: "password", label: "Password (optional; at least 16 characters; enables TLS)", type: "password", autocomplete: "new-password" },
  ]);
}

async function copy(text, button) {
  try {
    await navigator.clipboard.writeText(text);
    notify(`${text} copied.`, "good");
  } catch { // the clipboard is available only on localhost or over HTTPS
    getSelection().selectAllChildren(button.parentNode.querySelector("code"));
    notify("The address is selected: copy it with your keyboard.", "good");
  }
}

// ------------------------------------------------------------------------------------------------ lists

function table(heads, rows, empty) {
  if (!rows.length) return make("p", { class: "dim" }, empty);
  const kind = (at) => heads[at].startsWith("#") ? { class: "number" } : {};
  return make("div", { class: "scroll" }, make("table", {},
    make("thead", {}, make("tr", {}, heads.map((head, at) => make("th", kind(at), head.replace("#", ""))))),
    make("tbody", {}, rows.map((row) => make("tr", {}, row.map((cell, at) => make("td", kind(at), cell)))))));
}

const notAllowed = (command) => make("p", { class: "warn" }, `Your user may not run ${command}.`);

const health = ({ level, headline, advice }) => make("div", { class: `card ${level}` }, make("h1", {}, headline),
  advice.length ? make("ul", {}, advice.map((each) => make("li", {}, make("b", { class: each.level }, each.what), " ", each.do))) : null);

// The width of each phase shows its duration.
function phases(data) {
  const all = data.reduce((sum, [, ms]) => sum + ms, 0) || 1;
  return make("div", { class: "phases" }, data.map(([name, ms], at) => {
    const phase = make("span", { title: `${name}: ${ms} ms` }, make("i", {}), `${name} ${ms} ms`);
    phase.style.flexGrow = ms / all;
    phase.firstChild.style.opacity = 1 - 0.2 * at;
    return phase;
  }));
}

const failovers = (data) => data.length ? make("ol", { class: "time" }, data.map((each) => make("li", {},
  make("span", { class: "dim" }, each.time_ms > 0 ? clock(each.time_ms) : "now"), " ", make("b", {}, each.title), each.took ? ` in ${each.took}` : "", each.won ? phases(each.phases) : null,
  make("dl", {}, each.steps.map(([name, text]) => [make("dt", {}, name), make("dd", {}, text)]))))) : make("p", { class: "dim" }, "No failovers yet.");

const slow = (calls) => table(["#duration", "command", "node", "client", "time"],
  calls.map((each) => [time(each.us), make("code", {}, each.command), each.node, each.client, clock(1000 * each.time_s)]),
  "No command was slower than slowlog-log-slower-than.");

const backups = ({ backups: data }) => table(["name", "time", "#keys", "#size", "state"],
  data.map((each) => [each.name, clock(each.time_ms), each.keys === null ? "–" : count(each.keys), size(each.bytes), each.missing.length ? `missing the parts on ${each.missing.join(", ")}` : each.state || "complete"]),
  "No backups yet. Set snapshot-retention-limit for daily backups.");

function parameters({ parameters: data }) {
  const wanted = $("wanted").value.trim().toLowerCase();
  const found = data.filter((each) => each.name.includes(wanted) || each.doc.toLowerCase().includes(wanted));
  return table(["parameter", "value", "description"], found.map((each) => {
    const values = Object.keys(each.values);
    const text = values.length === 1 ? values[0] || "(empty)" : Object.entries(each.values).map(([value, places]) => `${value || "(empty)"} on ${many(places.length, "member")}`).join(", ");
    const change = each.runtime && may("config|set") ? make("button", { class: "small", onclick: () => propose({ name: "parameter", parameter: each.name }, each.doc, [
      { name: "value", label: `${each.name}${each.unit ? ` (${each.unit})` : ""}, by default ${each.default || "empty"}`, value: values[0] },
    ]) }, "change") : null;
    return [make("code", {}, each.name), make("span", { class: text === each.default ? "dim" : "" }, text, " ", change), each.doc];
  }), "No parameter matches.");
}

// ---------------------------------------------------------------------------------------------- requests

async function ask(path, body) {
  const how = body === undefined ? {} : { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json", "X-Token": token } };
  const answer = await fetch(`/console/${path}${chosen && `${path.includes("?") ? "&" : "?"}cluster=${encodeURIComponent(chosen)}`}`, how);
  const data = await answer.json().catch(() => ({ error: `the console's server answers with status ${answer.status}` }));
  if (!answer.ok) throw Object.assign(new Error(data.error), { status: answer.status });
  return data;
}

function field({ name, label, choices, value, lines, ...others }) {
  const made = make(choices ? "select" : lines ? "textarea" : "input", { name, ...others }, (choices || []).map(([each, text]) => make("option", { value: each }, text)));
  if (value !== undefined) made.value = value;
  return make("label", {}, label, made);
}

// Begins an action, and returns the `fill` for its questions. Replies take time, so only the action that the user
// began last, in the view that is still shown, may ask. The others count as cancelled.
function beginAction() {
  const action = latestAction = {};
  return (...question) => action === latestAction ? fill(...question) : null;
}

// Opens a new dialog, whose answer belongs to this question alone. Resolves to its fields, or to null if cancelled.
function fill(text, fields = [], yes = "Confirm") {
  const form = make("form", { method: "dialog" }, make("p", {}, text), make("div", { id: "fields" }, fields.map(field)), make("footer", {},
    make("button", { type: "button", autofocus: "", onclick: () => dialog.close() }, "Cancel"), " ",
    // The second half of a double click was meant for the dialog before.
    make("button", { value: "yes", class: yes === "Next" ? "sure calm" : "sure", onclick: (event) => event.detail > 1 && event.preventDefault() }, yes)));
  const dialog = make("dialog", { id: "ask" }, form);
  $("ask")?.close();
  document.body.append(dialog);
  dialog.showModal();
  form.querySelector("input, textarea")?.focus();
  return new Promise((done) => dialog.addEventListener("close", () => {
    dialog.remove();
    done(dialog.returnValue === "yes" ? formValues(form) : null);
  }));
}

function notify(text, kind) {
  const notice = make("p", { class: `card ${kind}` }, text);
  $("jobs").append(notice);
  setTimeout(() => notice.remove(), 12000);
}

// Shows a notice until the response arrives, which may take seconds on a busy machine.
async function withNotice(text, answer) {
  const notice = make("p", { class: "card", role: "status" }, text);
  $("jobs").append(notice);
  try {
    return await answer;
  } finally {
    notice.remove();
  }
}

// Describes an action, and runs it after confirmation.
async function confirmAndRun(what, question) {
  const { ask: text, type, pinned } = await withNotice("Checking what this would change...", ask("act", what));
  const given = await question(text, type ? [{ name: "typed", label: `Type ${type}`, pattern: type, required: true, autocomplete: "off", autocapitalize: "off" }] : []);
  if (!given) return false;
  const data = await withNotice("Working on it...", ask("act", { ...what, ...pinned, ...given, sure: true }));
  if (data.job) sessionStorage.awaited = JSON.stringify([...stored(sessionStorage.awaited), data.job]);
  notify(data.done, "good");
  if (entered in shapes) load(entered);
  return true;
}

// Resolves to whether the action ran, as `propose` does.
async function act(what) {
  const ran = await confirmAndRun(what, beginAction()).catch((error) => notify(error.message, "bad"));
  poll();
  return Boolean(ran);
}

// Asks for an action's arguments, and asks again if they are refused.
async function propose(what, text, fields) {
  const question = beginAction(), action = latestAction;
  let given = {}, label = text, ran = false;
  while ((given = await question(label, fields.map((each) => ({ ...each, value: given[each.name] ?? each.value })), "Next"))) {
    try {
      ran = await confirmAndRun({ ...what, ...given }, question);
      break;
    } catch (error) {
      label = error.message;
      if (action !== latestAction) notify(label, "bad");
    }
  }
  poll();
  return ran;
}

async function poll() {
  clearTimeout(timer);
  if (document.hidden) return; // a hidden tab puts no load on the nodes
  const turn = latestPoll = {};
  const silence = setTimeout(() => turn === latestPoll && showNoCluster(`The console's server has not answered for ${SILENCE_MS / 1000} seconds.`), SILENCE_MS);
  try {
    const data = await ask("state").finally(() => clearTimeout(silence));
    if (turn !== latestPoll) return; // a button has started another poll, which may see its effect
    show(data);
    showJobs(data.jobs);
  } catch (error) {
    if (turn !== latestPoll) return;
    if (error.status === 401) return logIn(error.message);
    showNoCluster(error.status ? error.message : "The console's server does not answer. If the cluster runs, open the console on another router.");
  }
  timer = setTimeout(poll, POLL_MS);
}

// Hides all views, because their last picture would pass for the present one.
function showNoCluster(headline) {
  show({ token, user: state?.user, level: "bad", headline, advice: [] });
  $("job-list").hidden = true;
}

function show(data) {
  state = data;
  token = data.token;
  $("login").hidden = true;
  $("main").hidden = false;
  document.title = `${!data.level || data.level === "good" ? "" : "(!) "}${chosen || "Grapevine"}`;
  const isFirstScreen = !data.members || route().view === "overview";
  $("clusters").hidden = !data.clusters || !isFirstScreen;
  if (data.clusters) draw($("clusters"), { clusters: data.clusters, costs: data.costs }, clusters);
  draw($("who"), data.user, (user) => user ? make("button", { class: "small", onclick: async () => { await ask("logout", {}); location.reload(); } }, `${user}: log out`) : null);
  $("health").hidden = !data.headline || (data.level === "good" && !isFirstScreen);
  $("cluster").hidden = $("places").hidden = !data.members;
  if (data.headline) draw($("health"), { level: data.level, headline: data.headline, advice: data.advice }, health);
  if (!data.members) return;
  draw($("missing"), data.missing, (text) => text && make("p", { class: "warn" }, `${text} All metrics and lists leave them out.`));
  if (!entered) return enter();
  if (!rendered.map) requestAnimationFrame(() => performance.mark("first picture"));
  views[entered]?.poll?.(route().wanted);
  draw($("map"), { members: data.members, slots: data.slots, shape: data.shape, denied: data.denied, single: (data.clusters || []).some((each) => each.id === chosen && each.engine.startsWith("memcached")) }, map);
  draw($("failover-list"), { found: data.failovers, allowed: may("cluster|failover-log") }, ({ found, allowed }) => allowed ? failovers(found) : notAllowed("CLUSTER FAILOVER-LOG"));
  draw($("slow-list"), { calls: data.slow, allowed: may("slowlog|get") }, ({ calls, allowed }) => allowed ? slow(calls) : notAllowed("SLOWLOG GET"));
  $("back-up").hidden = !may("backup|prepare", "backup|keep");
  const places = ["", "primaries", ...data.members.filter((each) => each.requests_s !== undefined).map((each) => each.address)];
  const before = $("where").value;
  draw($("where"), places, () => places.map((place) => make("option", { value: place }, place === "" ? "by key" : place === "primaries" ? "every primary" : place)));
  $("where").value = places.includes(before) ? before : "";
}

const stored = (json) => JSON.parse(json || "[]");

// A failed job stays until it is dismissed. The browser keeps the ids, so a reload loses no result.
function showJobs(jobs) {
  $("job-list").hidden = false;
  const dismissed = () => stored(localStorage.dismissed).filter((id) => jobs.some((job) => job.id === id));
  const dismiss = ({ id }) => {
    localStorage.dismissed = JSON.stringify([...dismissed(), id]);
    poll();
  };
  draw($("job-list"), jobs.filter((job) => job.state !== "done" && !dismissed().includes(job.id)), (open) => open.map((job) => job.state === "running"
    ? make("p", { class: "card" }, job.text)
    : make("p", { class: "card bad", role: "alert" }, `The ${job.name} job of ${clock(job.time_ms)} has failed: ${job.text} `, small("dismiss", `dismiss ${job.id}`, () => dismiss(job)))));

  for (const id of stored(sessionStorage.awaited)) {
    const job = jobs.find((each) => each.id === id);
    if (job?.state === "running") continue;
    if (!job) notify("The console's server no longer knows your job, perhaps after a restart. Check whether it has finished.", "bad");
    else if (job.state === "done") notify(job.text, "good");
    if (entered === "backups") load("backups");
    if (entered === "keys") search([""]);
  }
  sessionStorage.awaited = JSON.stringify(jobs.filter((job) => job.state === "running").map((job) => job.id));
}

function logIn(why) {
  if (state) return location.reload(); // the next user must not see what this one has loaded
  $("main").hidden = $("places").hidden = true;
  $("login").hidden = false;
  $("login-why").textContent = why.includes("NOAUTH") ? "Use the name and password of a cluster user." : why;
}

const shapes = { backups, parameters };
const load = (id) => fillFrom($(id), () => ask(id), (data) => shapes[id]($(id).data = data));
for (const id of Object.keys(shapes)) views[id] = { enter: () => load(id) };

// -------------------------------------------------------------------------------------------- command box

function matching() {
  const text = $("line").value.trimStart().toUpperCase();
  if (!text || !commands) return [];
  const whole = commands.filter(([name]) => text === name || text.startsWith(`${name} `));
  return whole.length ? whole.slice(-1) : commands.filter(([name]) => name.startsWith(text)).slice(0, 6);
}

const showMatches = () => $("matches").replaceChildren(...matching().map(([name, words, purpose]) =>
  make("li", {}, make("code", {}, `${name} ${words}`), make("span", { class: "dim" }, ` ${purpose}`))));

async function run(event) {
  event.preventDefault();
  const what = { line: $("line").value, node: $("where").value, db: $("database").value };
  let label = what.line.trim().replace(/\s.*/s, " ..."); // until the server has looked for passwords in it
  const question = beginAction();
  let data;
  try {
    data = await ask("run", what);
    label = data.redacted ?? what.line;
    if (data.redacted && $("line").value === what.line) $("line").value = "";
    if (!data.redacted && lines.at(-1) !== label) lines.push(label);
    if (data.ask) data = await question(`${label}\n\n${data.ask}`) ? await ask("run", { ...what, sure: true }) : { replies: [{ text: "(not run)" }] };
  } catch (error) {
    data = { replies: [{ node: "", text: error.message }] };
  }
  $("replies").prepend(make("div", { class: "card" }, make("code", {}, `${Number(what.db) ? `[${what.db}]` : ""}> ${label}`),
    data.replies.map((each) => [each.node ? make("span", { class: "dim" }, ` ${each.node}`) : null, make("pre", {}, each.text)])));
  while ($("replies").childElementCount > 20) $("replies").lastElementChild.remove();
}

let back = 0; // position in the command history
$("typed").addEventListener("submit", (event) => { back = 0; run(event); });
$("line").addEventListener("input", showMatches);
$("line").addEventListener("focus", async () => { commands ||= (await ask("commands")).commands; showMatches(); });
$("line").addEventListener("keydown", (event) => {
  const [first] = matching();
  if (event.key === "Tab" && !event.shiftKey && first && !$("line").value.toUpperCase().startsWith(first[0])) {
    event.preventDefault();
    $("line").value = `${first[0]} `;
    showMatches();
  } else if (event.key === "ArrowUp" && back < lines.length) {
    event.preventDefault();
    $("line").value = lines[lines.length - ++back];
  } else if (event.key === "ArrowDown" && back > 0) {
    event.preventDefault();
    $("line").value = --back ? lines[lines.length - back] : "";
  }
});

// ------------------------------------------------------------------------------------------------- begin

$("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const { user, password } = Object.fromEntries(new FormData($("login")));
  try {
    await ask("login", { user, password });
    $("login").reset();
    poll();
  } catch (error) {
    logIn(error.message);
  }
});
$("back-up").addEventListener("click", () => act({ name: "backup" }));
$("wanted").addEventListener("input", () => $("parameters").data && replace($("parameters"), parameters($("parameters").data)));
addEventListener("hashchange", () => {
  latestAction = null;
  $("ask")?.close();
  enter();
});
document.addEventListener("visibilitychange", poll);
document.addEventListener("DOMContentLoaded", poll); // after the other scripts have added their views
