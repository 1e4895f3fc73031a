// The audit log of the whole cluster.
"use strict";

const loggedBy = (found) => found.length === 1 ? found[0][0] : make("details", {}, make("summary", {}, `${found.length} processes`),
  found.map(([process, client]) => make("div", {}, `${process}, from ${client}`)));

views.audit = {
  enter: () => fillFrom($("audit-list"), () => ask("audit"), ({ entries, failures }) => [
    failures.map((text) => make("p", { class: "warn" }, text)),
    table(["when", "user", "client", "#db", "command", "logged by"], entries.map((each) => [clock(each.time_ms), each.user, each.client, each.db,
      make("span", {}, dataText(each.command), each.result === "ok" ? null : make("span", { class: "dim" }, ` (${each.result})`)), loggedBy(each.lines)]), "None."),
    make("p", { class: "dim" }, "Each process lists its latest entries until it restarts. Its log has the older ones."),
  ]),
};
