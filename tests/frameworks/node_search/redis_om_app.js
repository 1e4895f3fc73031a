// Redis OM for Node: a repository on JSON.
import { EntityId, Repository, Schema } from "redis-om";
import { client } from "./server.js";

const works = new Repository(new Schema("work", { size: { type: "number" } }), client);
client.on("error", console.error); // without a listener, node-redis ends the process when a connection closes
await works.createIndex();

export const add = (name) => works.save(name, { size: name.length });
export const find = async () => (await works.search().where("size").gt(0).return.all()).map((each) => each[EntityId]);
