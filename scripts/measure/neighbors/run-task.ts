/** The busy application of `measure neighbors`. Arguments: NODES SECRET TASK ITEMS CONNECTIONS. */
import { must } from "../../../src/base/assert.ts";
import { connect } from "../../../src/index.ts";
import { busyTasks } from "./tasks.ts";

const [nodes = "", secretFile = "", name = "", items, connections] = process.argv.slice(2);
const { calls, call } = must(busyTasks[name], "the task exists");
const boats = await Promise.all(
  Array.from({ length: Number(connections) }, () =>
    connect({ nodes, secretFile, timeoutMs: 120_000 }),
  ),
);
await Promise.all(
  Array.from({ length: calls(Number(items)) }, (_, at) => call(boats[at % boats.length]!, at)),
);
await Promise.all(boats.map((boat) => boat.close()));
