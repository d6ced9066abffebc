/** Runs `client queue` against a test bench's simulated cluster. */
import { spyOn } from "bun:test";
import { Client } from "../../../src/connection/client.ts";
import type { Bench } from "../library/recipe-support.ts";
import { client } from "./client-support.ts";

export async function queueCommands(t: Bench, options = {}) {
  const open = spyOn(Client, "open");
  await t.cluster.connect(options);
  const cluster = await open.mock.results[0]!.value;
  open.mockRestore();
  return async (line: string, how = {}) => {
    let hasEnded = false;
    const result = client(["queue", ...line.split(" ")], { cluster, ...how }).finally(
      () => (hasEnded = true),
    );
    while (!hasEnded) await t.cluster.advance(5);
    const { exit, stdout, stderr } = await result;
    return { exit, stderr, stdout: stdout.replace(/\d{4}-[\d-]+T[\d:]+Z/g, "TIME") };
  };
}
