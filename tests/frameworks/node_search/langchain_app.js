// LangChain.js: its vector store.
import { RedisVectorStore } from "@langchain/redis";
import { client as redisClient } from "./server.js";

const embed = (text) => [1, text.length, text.charCodeAt(text.length - 1)];
const embeddings = { embedQuery: async (text) => embed(text), embedDocuments: async (texts) => texts.map(embed) };
const store = new RedisVectorStore(embeddings, { redisClient, indexName: "works" });
redisClient.on("error", console.error); // without a listener, node-redis ends the process when a connection closes

export const add = (pageContent) => store.addDocuments([{ pageContent, metadata: {} }]);
export const find = async () => (await store.similaritySearch("work", 10000)).map((each) => each.pageContent);
