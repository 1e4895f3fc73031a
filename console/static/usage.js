// Who uses the memory, and what it buys: the hit ratio at other sizes, the reasons for misses, and namespaces.
"use strict";

const MISSES = { new: "not seen before", evicted: "evicted for memory", expired: "past their TTL", deleted: "deleted or invalidated" };

function partBar(part, kind) {
  const filled = make("i", { class: kind });
  filled.style.width = `${100 * Math.min(1, part)}%`;
  return make("span", { class: "part" }, filled);
}

// ----------------------------------------------------------------------------------------------- hit ratio

const curve = (points) => make("div", { class: "curve" }, points.map((each) => {
  const column = make("i", {});
  column.style.height = `${7 * each.hit_ratio}rem`;
  return make("div", { class: each.percent === 100 ? "present" : null }, make("b", {}, percent(each.hit_ratio)), column,
    size(each.bytes), make("span", { class: "dim" }, each.percent === 100 ? "now" : `${each.percent / 100} ×`));
}));

const reasons = (misses) => Object.keys(misses).length
  ? make("div", { class: "reasons" }, Object.entries(misses).map(([name, part]) => [make("span", { title: `keys ${MISSES[name]}` }, name), partBar(part), make("b", {}, percent(part))]))
  : make("p", { class: "dim" }, "Too few reads miss to tell.");

// A sentence has the name of a namespace between backticks.
const sentence = (text) => make("p", {}, text.split("`").map((part, at) => at % 2 ? make("a", { href: "#namespaces", "data-key": `namespace ${part}` }, part) : part));

function forecast({ sentences, total }) {
  if (!total?.curve.length) return make("p", { class: "dim" }, `Hit ratio at other sizes. ${sentences.join(" ")}`);
  return make("div", { class: "card cards" },
    make("div", {}, make("h3", {}, "Hit ratio by memory: measured now, else simulated"), curve(total.curve.map((each) => each.percent === 100 ? { ...each, hit_ratio: total.hit_ratio ?? each.hit_ratio } : each))),
    make("div", {}, make("h3", {}, "Why reads miss"), reasons(total.misses),
      make("p", { class: "dim" }, `From ${count(total.sampled_reads)} of ${count(total.reads)} reads in the last ${age(total.window_s)}.`)),
    make("div", {}, sentences.map(sentence)));
}

// ---------------------------------------------------------------------------------------------- namespaces

const makeNamespace = (prefix, db) => propose({ name: "namespace" }, "A namespace counts its keys, and can limit or protect them. Applications change nothing.", [
  { name: "namespace", label: "Name", required: true, autocapitalize: "off", value: (prefix.match(/[\p{L}\p{N}_]+/gu) || []).join("-") },
  { name: "prefix", label: "Prefix (empty for the whole database)", spellcheck: "false", autocapitalize: "off", value: prefix },
  { name: "db", label: "Database", type: "number", min: 0, value: db || 0 },
  ...namespaceLimits({}, true),
]);

const namespaceLimits = ({ maxmemory, default_ttl_s, max_ttl_s }, evict) => [
  { name: "maxmemory", label: "Quota on each shard, such as 500mb or 10%", placeholder: "none", autocapitalize: "off", value: maxmemory === "0" ? "" : maxmemory },
  { name: "evict", label: "When memory is short", choices: [["yes", "evict its keys"], ["no", "keep its keys, and refuse its writes"]], value: evict ? "yes" : "no" },
  { name: "default-ttl", label: "Default TTL in seconds", type: "number", min: 1, placeholder: "none", value: default_ttl_s || "" },
  { name: "max-ttl", label: "Longest TTL in seconds", type: "number", min: 1, placeholder: "none", value: max_ttl_s || "" },
];

const namespaceButtons = ({ name, evict, definition }) => definition && [
  may("namespace|set") ? small("edit", `edit ${name}`, () => propose({ name: "namespace", namespace: name, change: "edit" }, `The limits of ${name}`, namespaceLimits(definition, evict)), `edit ${name}`) : null,
  may("namespace|del") ? small("delete", `delete ${name}`, () => act({ name: "namespace", namespace: name, change: "delete" }), `delete ${name}`) : null,
];

const prefixLink = ({ prefix, pattern }, db) => pattern ? make("a", { href: address("keys", { pattern, db }), "data-key": `prefix ${prefix}` }, make("code", {}, prefix)) : prefix;

// The namespaces of a database, as [prefix, name]. Without them the page offers each prefix, and a node refuses one that is taken.
async function ownersIn(db) {
  const { namespaces } = await ask("namespaces").catch(() => ({ namespaces: [] }));
  return namespaces.filter((each) => each.definition?.db === db).flatMap(({ name, definition }) => definition.prefixes.map((each) => [each.prefix, name])).sort();
}

function memoryByPrefix(prefixes, db, owners) {
  const rows = (each, depth) => {
    const name = make("div", {}, prefixLink(each, db));
    name.style.paddingLeft = `${1.2 * depth}rem`;
    const offer = owners.has(each.prefix) ? make("a", { href: "#namespaces" }, `namespace ${owners.get(each.prefix)}`)
      : each.pattern && may("namespace|set") ? small("make namespace", `make ${each.prefix}`, () => makeNamespace(each.text, db), `make a namespace of ${each.prefix}`) : null;
    return [[name, count(each.keys), size(each.bytes), percent(each.part), partBar(each.part), offer], ...each.within.flatMap((inner) => rows(inner, depth + 1))];
  };
  return make("div", { class: "card", id: "prefixes" }, make("h3", {}, "Memory by prefix"), table(["prefix", "#keys", "#memory", "#share", "", "#"], prefixes.flatMap((each) => rows(each, 0)), "None."));
}

function namespaceRules({ name, evict, definition: given }) {
  const rules = [
    name === "default" && "all other keys", ...(given?.prefixes || []).map((each) => prefixLink(each, given.db)),
    given && (given.db || !given.prefixes.length) && `database ${given.db}`, !evict && "never evicted",
    given?.default_ttl_s && `default TTL ${age(given.default_ttl_s)}`, given?.max_ttl_s && `longest TTL ${age(given.max_ttl_s)}`,
  ];
  return make("div", { class: "dim" }, rules.filter(Boolean).map((each, at) => [at ? " · " : "", each]));
}

function namespaceTables({ namespaces }) {
  const recent = namespaces.filter((each) => each.recent);
  const quota = (each) => each.maxmemory
    ? make("div", { title: `${percent(each.fullness)} used on the fullest shard` }, size(each.maxmemory), partBar(each.fullness, !each.evict && each.fullness >= 0.9 && "bad")) : "none";
  const at = (figures, part) => percent(figures.curve.find((each) => each.percent === part)?.hit_ratio);
  return [
    table(["namespace", "#keys", "#memory", "#quota", "#hits", "#misses", "#writes", "#evictions", "#expirations", "#refusals", "#"], namespaces.map((each) => [
      [make("b", {}, each.name), namespaceRules(each)], ...(each.counting ? ["counting", "counting"] : [count(each.keys), size(each.bytes)]), quota(each),
      ...[each.hits, each.misses, each.writes, each.evictions, each.expirations].map(count), make("span", { class: each.refusals ? "bad" : null }, count(each.refusals)), namespaceButtons(each),
    ]), ["No namespaces yet. ", make("a", { href: "#memory" }, "Memory by prefix"), " shows which keys could form one."]),
    recent.length ? [make("h3", {}, `Hits and misses in the last ${age(recent[0].recent.window_s)}`),
      table(["namespace", "#hit ratio", "#at 0.5 ×", "#at 2 ×", "#at 4 ×", "#misses: new", "#evicted", "#expired", "#deleted", "#never read", "#evicted at age"], recent.map(({ name, recent: each }) => [
        make("b", {}, name), percent(each.hit_ratio), at(each, 50), at(each, 200), at(each, 400), ...Object.keys(MISSES).map((reason) => percent(each.misses[reason])),
        size(each.never_read_bytes), each.eviction_age_s === null ? "–" : age(two(each.eviction_age_s)),
      ])),
      make("p", { class: "dim" }, "At 2 ×, the memory and all quotas are doubled. A dash stands for too small a sample.")] : null,
  ];
}

views.namespaces = {
  poll() {
    $("make-namespace").hidden = !may("namespace|set");
    refill($("namespace-list"), () => ask("namespaces"), namespaceTables);
  },
};
$("make-namespace").addEventListener("click", () => makeNamespace(""));
