// Runs the `add` and `find` of a stack's program for search_stacks.py.
import { createInterface } from "node:readline";

const stack = await import(process.argv[2]);
for await (const name of createInterface({ input: process.stdin })) {
  try {
    if (name) await stack.add(name);
    console.log(JSON.stringify(await stack.find()));
  } catch (error) {
    if (error.constructor.name !== "SocketClosedUnexpectedlyError") throw error;
    console.log("null");
  }
}
