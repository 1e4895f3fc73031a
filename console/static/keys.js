// The key browser. Names and values arrive as escaped text (see console/text.py), and go back in that form.
"use strict";

const TYPES = { string: "string", hash: "hash", list: "list", set: "set", zset: "sorted set", stream: "stream", "ReJSON-RL": "JSON", bloomfltr: "Bloom filter", vectorset: "vector set" };
const ITEMS = { string: "byte", hash: "field", list: "element", set: "member", zset: "member", stream: "entry", vectorset: "element" };
const STARTS = { string: "From byte", list: "From index", zset: "From rank", stream: "From ID" };
const EMPTY_PAGES_MAX = 10; // a search that finds nothing continues this often without a click
const UNBROKEN_CHARS_MAX = 16; // longer names and values may wrap anywhere
const DATABASES_SHOWN = 16;
let searched = null, searchPages = [], keyPages = [];

const exact = (value) => value.toLocaleString("en");
const ttl = (ms) => ms === null || ms === undefined ? "–" : ms < 0 ? "none" : age(Math.ceil(ms / 1000));
const small = (text, key, onclick, label) => make("button", { type: "button", class: "small", "data-key": key, "aria-label": label, onclick }, text);
const dataText = (text) => make("code", { class: text.length > UNBROKEN_CHARS_MAX ? "data" : "data short" }, text);
const shownText = ({ text, bytes, whole }) => make("span", {}, dataText(text),
  !whole ? make("span", { class: "dim" }, `${text ? "… " : ""}(${size(bytes)}, too large to show)`) : bytes ? null : make("span", { class: "dim" }, "(empty)"));
const keyLink = (name, others) => name.whole ? make("a", { href: address("keys", { ...others, key: name.text }), "data-key": `key ${name.text}` }, shownText(name)) : shownText(name);
const pairs = (fields) => make("dl", {}, fields.map(([name, value]) => [make("dt", {}, dataText(name)), make("dd", {}, dataText(value))]));

// `pages` holds the positions of the pages up to the shown one, because a cursor leads only forward.
function pager(pages, next, turn, name) {
  if (pages.length < 2 && !next) return null;
  const button = (text, to) => make("button", { class: "small", "data-key": `${name} ${text}`, "aria-disabled": !to && "true", onclick: () => to && turn(to) }, text);
  return make("p", { class: "pager" }, button("previous", pages.length > 1 && pages.slice(0, -1)), make("span", { class: "dim" }, `page ${pages.length}`), button("next", next && [...pages, next]));
}

// ------------------------------------------------------------------------------------------------ search

function search(pages) {
  const { pattern, type, db } = route().wanted;
  searchPages = pages;
  return fillFrom($("found"), async (isCurrent) => {
    let page = { keys: [], next: pages.at(-1) }, tries = 0;
    do page = await ask("keys", { pattern, type, db, at: page.next });
    while (!page.keys.length && !page.omitted && page.next && ++tries < EMPTY_PAGES_MAX && isCurrent());
    return page;
  }, (page) => [
    page.unsearched ? make("p", { class: "warn" }, `${page.unsearched} This search has left them out.`) : null,
    table(["key", "type", "#TTL", "#size", "#shard"],
      page.keys.map((each) => [keyLink(each.key, { pattern, type, db }), TYPES[each.type] || each.type, ttl(each.ttl_ms), each.bytes === null ? "–" : `${size(each.bytes)}${each.tier === "disk" ? " on disk" : ""}`, each.shard || "–"]),
      page.next ? "No match so far. The next page continues the search." : pages.length > 1 ? "No more keys." : "No key that you may access matches."),
    page.omitted ? make("p", { class: "dim" }, `${many(page.omitted, "key")} that you may not access omitted. A pattern avoids them.`) : null,
    pager(pages, page.next, search, "keys"),
    pattern && (page.keys.length || page.next) && may("unlink") ? make("p", {}, small("delete all matching keys", "delete matching", () => act({ name: "deletion", pattern, type, db }))) : null,
  ]).then(markOpenKey);
}

function markOpenKey() {
  for (const link of $("found").querySelectorAll("a")) link.closest("tr").classList.toggle("open", link.dataset.key === `key ${route().wanted.key}`);
}

// ----------------------------------------------------------------------------------------------- changes

// The commands of console/key_changes.py.
const EDITS = { string: "set", hash: "hsetex", zset: "zadd", list: "lset" };
const REMOVALS = { hash: "hdel", set: "srem", zset: "zrem", stream: "xdel", vectorset: "vrem" };

async function change(head, what, fields, text) {
  const { key, db, ...others } = route().wanted, place = location.hash;
  const action = { name: "key", key, db, type: head.type, ...what };
  if (!(await (fields ? propose(action, text, fields) : act(action)))) return;
  if (entered === "keys") search(searchPages);
  if (location.hash !== place) return; // the user has gone on meanwhile
  if (what.change === "delete") go("keys", { ...others, db });
  else openKey(keyPages);
}

const edit = (head, item, old, label) => change(head, { change: "edit", item, old },
  [{ name: "value", label, value: old, lines: head.type !== "zset", spellcheck: "false" }],
  head.type === "zset" ? `Change the score of ${item}.` : "Write any byte as \\xff.");

function rowButtons(head, { item, value }) {
  const editable = item.whole && value?.whole && may(EDITS[head.type]);
  return make("span", { class: "buttons" },
    editable ? small("edit", `edit ${item.text}`, () => edit(head, item.text, value.text, head.type === "zset" ? "Score" : "Value"), `edit ${item.text}`) : null,
    item.whole && head.type !== "list" && may(REMOVALS[head.type]) ? small("delete", `remove ${item.text}`, () => change(head, { change: "remove", item: item.text }), `delete ${item.text}`) : null);
}

// ----------------------------------------------------------------------------------------------- viewers

function hexDump(bytes, start, width) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = [...bytes.subarray(at, at + width)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(3 * width);
    rows.push(`${(start + at).toString(16).padStart(8, "0")}  ${digits} ${row.map((byte) => byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".").join("")}`);
  }
  return rows.join("\n");
}

// Indents the tokens without parsing them, so that large numbers keep their digits. Null unless it is JSON.
function indentedJson(bytes) {
  let text, depth = 0;
  try {
    text = new TextDecoder("utf-8", { fatal: true }).decode(bytes);
    if (typeof JSON.parse(text) !== "object") return null;
  } catch {
    return null;
  }
  const line = (step) => `\n${"  ".repeat(Math.min(40, depth += step))}`;
  const visible = (token) => token.replace(/\p{C}/gu, (char) => char.split("").map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`).join(""));
  return text.match(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|[^\s{}[\],:]+/g).map((token) =>
    token === "{" || token === "[" ? token + line(1) : token === "}" || token === "]" ? line(-1) + token : token === "," ? token + line(0) : token === ":" ? ": " : visible(token)).join("");
}

function stringViewer(head) {
  const bytes = Uint8Array.from(head.hex.match(/../g) || [], (digits) => parseInt(digits, 16));
  const forms = { text: head.text, JSON: head.whole ? indentedJson(bytes) : null, hex: hexDump(bytes, head.start, $("key").clientWidth < 640 ? 8 : 16) };
  const shown = make("pre", { class: "data", tabindex: 0, "aria-label": "value" });
  const choose = (name) => {
    shown.textContent = forms[name];
    shown.classList.toggle("hex", name === "hex");
    for (const each of tabs) each.setAttribute("aria-pressed", each.textContent === name);
  };
  const tabs = Object.keys(forms).filter((name) => forms[name] !== null).map((name) => small(name, `as ${name}`, () => choose(name)));
  choose(forms.JSON ? "JSON" : head.text.split("\\x").length > 1 + bytes.length / 8 ? "hex" : "text");
  const part = `bytes ${exact(head.start)} to ${exact(head.start + bytes.length - 1)}`;
  return [make("p", { class: "buttons" }, tabs, head.whole ? (may(EDITS.string) ? small("edit", "edit", () => edit(head, "", head.text, "Value")) : null) : bytes.length ? make("span", { class: "dim" }, part) : null), shown];
}

function jsonLevel(head, path, page) {
  const list = make("ul", { class: "tree" });
  const load = async (more, place) => {
    const { key, db } = route().wanted;
    try {
      const found = await ask("key", { key, db, path, ...more });
      if (!found.rows) throw new Error(found.refused || "The key has changed: reload it.");
      const focused = place.contains(document.activeElement), rows = items(found);
      place.replaceWith(...rows);
      if (focused) rows[0].querySelector("summary, button, input")?.focus();
    } catch (error) {
      place.replaceChildren(make("span", { class: "bad" }, error.message));
    }
  };
  const child = (row) => {
    const name = make("code", { class: "data dim" }, `${row.name}:`);
    if (row.kind !== "object" && row.kind !== "array") {
      return make("li", { class: "leaf" }, name, " ", shownText(row.value || { text: "", bytes: row.bytes, whole: false }), " ",
        row.value?.whole && may("json.set") ? small("edit", `edit ${row.path}`, () => edit(head, row.path, row.value.text, "Value, as JSON"), `edit ${row.path}`) : null);
    }
    const branch = make("details", { open: openPaths.has(row.path) && "", ontoggle: () => {
      openPaths[branch.open ? "add" : "delete"](row.path);
      if (branch.open && branch.childElementCount === 1) branch.append(jsonLevel(head, row.path));
    } }, make("summary", { "data-key": `open ${row.path}` }, name, ` ${row.kind}, ${size(row.bytes)}`));
    return make("li", {}, branch);
  };
  const items = (found) => {
    const last = make("li", {});
    if (found.unlisted) {
      last.append(make("form", { class: "bar", onsubmit: (event) => {
        event.preventDefault();
        load(formValues(event.target), last.parentNode.appendChild(make("li", {})));
      } }, make("label", { class: "wide" }, `${exact(found.length)} members are too many to list. Name`, make("input", { name: "match", required: true })), make("button", {}, "Show")));
    } else if (found.next) last.append(small(`more (${exact(found.length - found.next)} left)`, `more ${path}`, () => load({ at: found.next }, last)));
    else if (!found.rows.length) last.append(make("span", { class: "dim" }, found.length ? "No such member." : "(empty)"));
    return [...found.rows.map(child), ...(last.firstChild ? [last] : [])];
  };
  if (page) list.append(...items(page));
  else load({}, list.appendChild(make("li", { class: "dim" }, "Loading...")));
  return list;
}
const openPaths = new Set(); // of the shown document, so that they stay open after an edit

function groups({ groups: found, group_count: all }) {
  if (!found?.length) return null;
  return [make("h3", {}, all > found.length ? `The first ${found.length} of ${exact(all)} groups` : "Groups"),
    table(["group", "#pending", "#lag", "last delivered"], found.map((each) => [each.name, exact(each.pending), each.lag ?? "–", dataText(each.delivered)])),
    found.filter((each) => each.consumer_count).map((each) => make("p", { class: "dim" }, `${each.name} has ${many(each.consumer_count, "consumer")}. `,
      each.consumers.map((one) => `${one.name}: ${one.pending} pending, idle ${age(Math.round(one.idle_ms / 1000))}. `))),
    make("h3", {}, "Entries, newest first")];
}

function viewer(head) {
  const rows = (heads, cells) => table([...heads, ""], head.rows.map((row) => [...cells(row), rowButtons(head, row)]), head.next ? "No match so far. The next page continues the search." : "Nothing here.");
  switch (head.type) {
    case "string": return stringViewer(head);
    case "ReJSON-RL": return jsonLevel(head, "$", head);
    case "hash": {
      const expires = head.rows.some((row) => row.ttl_ms >= 0 && row.ttl_ms !== null);
      return rows(["field", "value", ...(expires ? ["#TTL"] : [])], (row) => [shownText(row.item), shownText(row.value), ...(expires ? [ttl(row.ttl_ms)] : [])]);
    }
    case "list": return rows(["#index", "value"], (row) => [row.item.text, shownText(row.value)]);
    case "zset": return rows(["#rank", "member", "#score"], (row) => [row.rank, shownText(row.item), row.value.text]);
    case "stream": return [groups(head), rows(["ID", "fields"], (row) => [dataText(row.item.text), make("div", {}, pairs(row.fields), row.more ? `and ${many(row.more, "more field")}` : null)])];
    default: return [head.facts ? pairs(head.facts) : null, head.rows ? rows([ITEMS[head.type]], (row) => [shownText(row.item)]) : null];
  }
}

// A field that narrows a hash or set, or jumps to a position. A page is `{ at, match }`.
function finder(head, pages) {
  const name = head.type in STARTS ? "at" : head.type === "hash" || head.type === "set" ? "match" : "";
  if (!name || !(head.next || head.refused || pages.length > 1 || pages[0][name])) return null;
  return make("form", { class: "bar", autocomplete: "off", onsubmit: (event) => { event.preventDefault(); openKey([formValues(event.target)]); } },
    make("label", { class: "wide" }, STARTS[head.type] || "Name or pattern", make("input", { name, value: pages[0][name], "data-key": "finder", spellcheck: "false", autocapitalize: "off" })),
    make("button", { "data-key": "find" }, "Show"));
}

function openKey(pages) {
  const { key, db, ...others } = route().wanted;
  const close = make("a", { href: address("keys", { ...others, db }), class: "close" }, "close");
  keyPages = pages;
  return fillFrom($("key"), () => ask("key", { key, db, ...pages.at(-1) }), (head) => {
    const facts = [
      TYPES[head.type] || head.type,
      head.type in ITEMS && head.length !== undefined ? `${exact(head.length)} ${head.length === 1 ? ITEMS[head.type] : `${ITEMS[head.type]}s`.replace("ys", "ies")}` : null,
      head.bytes === null ? null : `${size(head.bytes)} ${head.tier === "disk" ? "on disk" : "of memory"}`,
      head.shard ? `shard ${head.shard}` : null,
      head.ttl_ms === null ? null : head.ttl_ms < 0 ? "no TTL" : `expires in ${ttl(head.ttl_ms)}, at ${clock(Date.now() + head.ttl_ms)}`,
    ];
    const seconds = [{ name: "seconds", label: "TTL in seconds (empty for none)", type: "number", min: 1, value: head.ttl_ms > 0 ? Math.ceil(head.ttl_ms / 1000) : "" }];
    return [
      close, make("h3", { tabindex: -1 }, shownText(head.key)), make("p", { class: "dim" }, facts.filter(Boolean).join(" · ")),
      make("p", { class: "buttons" }, small("reload", "reload", () => openKey(pages)),
        may("expire") ? small("set TTL", "expire", () => change(head, { change: "expire" }, seconds, `Set when ${key} expires.`)) : null,
        may("unlink") ? small("delete key", "delete", () => change(head, { change: "delete" })) : null),
      finder(head, pages),
      head.refused ? make("p", { class: "warn" }, head.refused) : viewer(head),
      head.type === "ReJSON-RL" ? null : pager(pages, head.next && { ...pages[0], at: head.next }, openKey, "items"),
    ];
  }, close);
}

const fullestDatabase = () => state.key_counts[0]?.[0] ?? 0;
const databaseLink = (number, text) => make("a", { href: address("keys", { db: String(number) }), "data-key": `database ${number}` }, text);
const keyCounts = ([found]) => found.some(([number]) => number) && found.map(([number, keys], at) => [at ? " · " : "", databaseLink(number, `database ${number}`), `: ${atLeast(count(keys))} ${keys === 1 ? "key" : "keys"}`]);

views.keys = {
  poll: () => draw($("key-counts"), [state.key_counts.slice(0, DATABASES_SHOWN), state.missing], keyCounts),
  async enter(wanted) {
    if (!Object.keys(wanted).length && fullestDatabase()) return location.replace(address("keys", { db: fullestDatabase() }));
    const query = JSON.stringify([wanted.pattern, wanted.type, wanted.db]), isOpen = "key" in wanted;
    const closed = !isOpen && !$("key").hidden && $("found").querySelector(".open a");
    setForm($("keys-form"), wanted);
    $("key").hidden = !isOpen;
    clear($("key"));
    openPaths.clear();
    if (searched !== query) search([""]);
    else if (closed) closed.focus();
    searched = query;
    markOpenKey();
    if (!isOpen) return;
    await openKey([{}]);
    $("key").querySelector("h3")?.focus();
  },
  leave: () => { searched = null; },
};
$("keys-form").elements.type.append(...Object.entries({ "": "any", ...TYPES }).map(([value, name]) => make("option", { value }, name)));
$("keys-form").addEventListener("submit", (event) => {
  event.preventDefault();
  searched = null;
  const wanted = formValues(event.target);
  go("keys", { ...wanted, db: wanted.db || (fullestDatabase() ? "0" : "") }); // an empty field shows 0
});

// ------------------------------------------------------------------------------------------ key analysis

function analysis({ found, owners }) {
  if (!found) return null;
  const db = found.db || undefined;
  const part = `${count(found.keys)} of ${count(found.total_keys)} keys of database ${found.db} scanned${found.done ? "" : ", in progress"}`;
  return [
    make("p", { class: "dim" }, [part, ...found.failures].join("; ")),
    memoryByPrefix(found.prefixes, db, new Map(owners)),
    make("div", { class: "cards" },
      make("div", { class: "card" }, make("h3", {}, "Largest"), table(["key", "#memory"], found.largest.map((each) => [keyLink(each.name, { db }), size(each.bytes)]), "None.")),
      make("div", { class: "card" }, make("h3", {}, `Most used in ${found.heard} sampled commands`), table(["key", "#share", "node"], found.hottest.map((each) => [keyLink(each.name, { db }), percent(each.part), each.node]), "No key was used twice."))),
  ];
}

views.memory = {
  enter: () => setForm($("memory-form"), { db: state.survey?.db ?? fullestDatabase() }),
  async poll() {
    const owners = state.survey && await ownersIn(state.survey.db);
    draw($("key-lists"), { found: state.survey, owners }, analysis);
  },
};
$("memory-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  await ask("survey", formValues(event.target)).catch((error) => notify(error.message, "bad"));
  poll();
});
