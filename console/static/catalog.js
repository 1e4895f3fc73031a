// The views of search indexes and of users.
"use strict";

function indexCard(each) {
  if (each.error) return make("div", { class: "card" }, make("h3", {}, each.name), make("p", { class: "bad" }, each.error));
  const source = `${each.on === "JSON" ? "JSON documents" : "hashes"}${each.prefixes.some(Boolean) ? ` named ${each.prefixes.map((prefix) => `${prefix}*`).join(" or ")}` : ""}`;
  return make("div", { class: "card" }, make("h3", {}, each.name),
    make("p", { class: "dim" }, `${exact(each.keys)} ${source} · ${size(each.bytes)} · `,
      make("span", { class: each.backfill < 1 ? "warn" : null }, each.backfill < 1 ? `backfill ${percent(each.backfill)} (${each.state})` : "backfill complete"), " · ",
      make("span", { class: each.failures ? "warn" : null }, many(each.failures, "indexing failure"))),
    table(["field", "type", "options"], each.fields.map((one) => [make("code", {}, one.name === one.identifier ? one.name : `${one.identifier} AS ${one.name}`), one.type, one.options])));
}

function tryQuery(wanted, pages) {
  return fillFrom($("hits"), () => ask("query", { ...wanted, at: pages.at(-1) }), (found) => [
    make("h3", {}, `${exact(found.total)} ${found.total === 1 ? "match" : "matches"}`),
    table(["key", "indexed fields"], found.rows.map((each) => [keyLink(each.key, { db: wanted.db }), pairs(each.fields)]), ""),
    pager(pages, found.next, (to) => tryQuery(wanted, to), "hits"),
  ]);
}

const listIndexes = (wanted) => fillFrom($("indexes"), () => ask(`indexes?db=${encodeURIComponent(wanted.db || 0)}`), ({ indexes, count: all }) => {
  const choice = $("search-form").elements.index, before = choice.value || wanted.index;
  draw(choice, indexes.map((each) => each.name), (names) => names.map((name) => make("option", { value: name }, name)), "index names");
  if (indexes.some((each) => each.name === before)) choice.value = before;
  backfilling = indexes.some((each) => each.backfill < 1);
  return indexes.length
    ? [all > indexes.length ? make("p", { class: "dim" }, `The first ${indexes.length} of ${all} indexes.`) : null, make("div", { class: "cards" }, indexes.map(indexCard))]
    : make("p", { class: "dim" }, "This database has no index that you may read. FT.CREATE makes one.");
});
let backfilling = false;

views.search = {
  enter(wanted) {
    setForm($("search-form"), wanted);
    clear($("hits"));
    listIndexes(wanted);
    if (wanted.index) tryQuery(wanted, [""]);
  },
  poll: (wanted) => backfilling && listIndexes(wanted),
};
$("search-form").elements.db.addEventListener("change", (event) => go("search", { db: event.target.value }));
$("search-form").addEventListener("submit", (event) => {
  event.preventDefault();
  go("search", formValues(event.target));
});

const REASONS = { auth: "wrong password", command: "command", key: "key", channel: "channel", db: "database" };
views.users = {
  enter: () => fillFrom($("users"), () => ask("users"), ({ users, count: all, refusals, failures }) => [
    table(["user", "state", "login", "rules"], users.map((each) => [make("b", {}, each.name), each.on ? "on" : make("span", { class: "warn" }, "off"),
      each.passwords === null ? make("span", { class: "warn" }, "any password") : many(each.passwords, "password"), make("code", {}, each.rules)])),
    all > users.length ? make("p", { class: "dim" }, `The first ${users.length} of ${all} users.`) : null,
    make("h3", {}, "Recent refusals"),
    failures.map((text) => make("p", { class: "warn" }, text)),
    table(["last", "user", "refused", "#times", "client", "node"], refusals.map((each) => [`${age(Math.round(each.age_s))} ago`, each.user,
      make("span", {}, REASONS[each.reason] || each.reason, " ", each.reason === "auth" ? null : make("code", {}, each.object)), each.count, each.client, each.node]), failures.length ? "" : "None."),
  ]),
};
