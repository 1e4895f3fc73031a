// Who sends the requests: the rates of users, clients and commands on all members.
"use strict";

const disconnect = (whose, label, key = label) => may("client|kill") ? small("close", `close ${key}`, () => act({ name: "disconnect", ...whose }), `close all clients ${label}`) : null;

const userRates = (users) => table(["user", "#requests/s", "#connections", "#in/s", "#out/s", "#time", "#errors/s", "#hits/s", "#misses/s", "#limit", "#waiting", "#"], users.map((each) => [
  dataText(each.user), count(each.requests_s), count(each.connections), size(each.input_bytes_s), size(each.output_bytes_s), percent(each.usec_s / 1e6),
  ...[each.errors_s, each.hits_s, each.misses_s].map(count), each.rate_limit ? `${exact(each.rate_limit)}/s` : "none",
  make("span", { class: each.waiting_clients ? "warn" : null }, count(each.waiting_clients)), disconnect({ user: each.user }, `of the user ${each.user}`),
]), "No user is connected.");

const clientRates = (clients) => table(["address", "name", "library", "user", "#requests/s", "#connections", "#new/s", "#in/s", "#out/s", "last command", "#memory", "#"], clients.map((each) => [
  ...[each.address, each.name, each.library, each.user].map(dataText), count(each.requests_s), count(each.connections), count(each.connects_s), size(each.input_bytes_s), size(each.output_bytes_s),
  `${each.last_command.replace("|", " ")}, ${age(each.idle_s)} ago`, size(each.memory_bytes),
  disconnect({ address: each.address }, `at ${each.address}`, [each.address, each.name, each.library, each.user].join(" ")),
]), "No clients.");

const commandRates = (found) => table(["command", "#requests/s", "#time"],
  found.map((each) => [dataText(each.command.replace("|", " ")), count(each.requests_s), percent(each.usec_s / 1e6)]), "No requests.");

views.clients = {
  poll: () => refill($("clients"), () => ask("clients"), (data) => [
    data.notes.map((text) => make("p", { class: "warn" }, text)),
    make("h3", {}, "By user"), userRates(data.users),
    make("h3", {}, "By client"), clientRates(data.clients),
    make("h3", {}, "By command"), commandRates(data.commands),
    make("p", { class: "dim" }, "A time of 100% is one processor core. The ", make("a", { href: "#parameters", "data-key": "limits" }, "parameter"), " user-rate-limits slows a user down. The ",
      make("a", { href: "#memory", "data-key": "keys" }, "key analysis"), " finds the most used keys."),
  ]),
};
