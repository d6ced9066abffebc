/**
 * Counts the runtime operations that one call to the packed library performs, on Node.js and on
 * Bun. tests/unit/replica/costs.test.ts counts the operations on the nodes.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import {
  createApplication,
  findRuntimes,
  packLibrary,
} from "../../../scripts/shared/application.ts";
import { output } from "../../../scripts/shared/programs.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();

/**
 * A program that prints the most common operation counts for a put and for a get, which leaves out
 * the occasional timer or status request.
 */
const program = `
  import crypto from "node:crypto";
  import { Socket } from "node:dgram";
  import { syncBuiltinESMExports } from "node:module";
  import { Worker } from "node:worker_threads";
  let steps = {};
  function count(owner, name, step) {
    const original = owner[name];
    owner[name] = function (...parameters) {
      steps[step] = (steps[step] ?? 0) + 1;
      return original.apply(this, parameters);
    };
  }
  count(globalThis, "setImmediate", "deferrals");
  count(globalThis, "setTimeout", "timers");
  count(crypto, "createCipheriv", "encryptions");
  count(crypto, "createDecipheriv", "decryptions");
  const bunSocket = await globalThis.Bun?.udpSocket({ hostname: "127.0.0.1" });
  count(bunSocket ? Object.getPrototypeOf(bunSocket) : Socket.prototype, "send", "datagrams");
  bunSocket?.close();
  count(Worker.prototype, "postMessage", "messages");
  syncBuiltinESMExports();

  const options = JSON.parse(process.argv[2]);
  const boat = options.data
    ? await (await import("rusty-boat/embedded")).open(options)
    : await (await import("rusty-boat")).connect(options);
  async function usualSteps(call) {
    const counts = new Map();
    for (let at = 0; at < 200; at++) {
      steps = {};
      await call();
      const text = JSON.stringify(steps);
      counts.set(text, (counts.get(text) ?? 0) + 1);
    }
    return JSON.parse([...counts].sort((a, b) => b[1] - a[1])[0][0]);
  }
  const put = await usualSteps(() => boat.put("k", "v"));
  console.log(JSON.stringify({ put, get: await usualSteps(() => boat.get("k")) }));
  await boat.dispose();`;

let cluster: RealCluster;
let application: string;

beforeAll(async () => {
  await buildExecutable();
  application = await createApplication(await packLibrary(), { "steps.mjs": program });
  cluster = await RealCluster.up({ size: 1, basePort, flags: ["--http=off"] });
});

afterAll(() => cluster?.destroy());

describe.each([...(await findRuntimes())])("on $name", ({ path }) => {
  const stepsWith = async (options: object) =>
    JSON.parse(await output([path, join(application, "steps.mjs"), JSON.stringify(options)]));

  test("a call over UDP costs one datagram each way, one setImmediate and no timer", async () => {
    const steps = { encryptions: 1, datagrams: 1, decryptions: 1, deferrals: 1 };
    const options = { nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile };
    expect(await stepsWith(options)).toEqual({ put: steps, get: steps });
  });

  test("a call to an embedded node costs one message and no encryption", async () => {
    const steps = { messages: 1, deferrals: 1 };
    expect(await stepsWith({ data: temporaryFolder() })).toEqual({ put: steps, get: steps });
  });
});
