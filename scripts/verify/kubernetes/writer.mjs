// A client with default options that keeps writing new keys and holds a lock. An HTTP request
// compares the store with the acknowledged writes. The path /N limits that to the first N writes.
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "rusty-boat";

const boat = await connect();
const prefix = "app/written/";
/** @type {string[]} */
const acknowledged = [];
/** @type {import("rusty-boat").Lock | null} */
let lock = await boat.lock("app/writer");
let failedCalls = 0;
let lostLocks = 0;
let slowestMs = 0;

/** @param {unknown} error */
const log = (error) => process.stderr.write(`${new Date().toISOString()} ${error}\n`);

/** @param {number | undefined} limit */
async function audit(limit) {
  const expected = acknowledged.slice(0, limit);
  // Wait for further writes, so that a client that is stuck cannot pass.
  const goal = acknowledged.length + 2;
  while (acknowledged.length < goal) await sleep(50);
  const stored = new Set((await boat.list({ prefix }, { keysOnly: true })).map(({ key }) => key));
  const missing = expected.filter((key) => !stored.has(key)).length;
  const faults = `missing=${missing} failed-calls=${failedCalls} lost-locks=${lostLocks}`;
  return `${expected.length} writes: ${faults} slowest-ms=${Math.round(slowestMs)}`;
}

createServer(async ({ url = "/" }, response) => {
  const limit = url === "/" ? undefined : Number(url.slice(1));
  response.end(await audit(limit).catch((error) => error.message));
}).listen(3000);

for (let count = 0; ; count++) {
  try {
    if (lock?.signal.aborted) {
      log(lock.signal.reason);
      lostLocks++;
      lock = null;
    }
    lock ??= await boat.lock("app/writer");
    const startedAt = performance.now();
    await boat.put(prefix + count, "");
    slowestMs = Math.max(slowestMs, performance.now() - startedAt);
    acknowledged.push(prefix + count);
  } catch (error) {
    log(error);
    failedCalls++;
  }
  await sleep(100);
}
