/** Tests `cluster doctor` against real nodes that are healthy, killed, damaged or all stopped. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "../../src/index.ts";
import { poll } from "../support/harness/poll.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  type ExecutableResult,
  eventually,
  RealCluster,
} from "../support/harness/real-cluster.ts";
import { step } from "../support/harness/step.ts";

const basePort = await freePorts();

let cluster: RealCluster;
beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off", "--no-repair"] });
});
afterAll(() => cluster.destroy());

const doctor = (...flags: string[]) => cluster.runClusterCommand("doctor", ...flags);

/**
 * Runs `doctor` until one result meets all expectations in `check`. On a busy machine, it may briefly
 * report a silent node, a slow disk, a slow leader or an election, and the leader may change.
 */
const expectDoctor = (
  check: (result: ExecutableResult, leader: number) => void,
  ...flags: string[]
) => poll(async () => check(await doctor(...flags), await cluster.leader()));

test("doctor diagnoses a cluster that is healthy, has a killed or damaged node, or is stopped", async () => {
  await step(
    "a follower requests a read index after it starts, to find out when it has caught up",
    async () => {
      const client = await cluster.client();
      // Query the nodes in rotation, because the first leader never requests a read index, and
      // leadership may have changed since.
      let asked = 0;
      const text = await eventually("a read index", async () => {
        const address = { host: "127.0.0.1", port: basePort + (asked++ % 3) };
        const query = { kind: "status" };
        const { response } = await client.submitToNode({
          address,
          query,
          deadline: client.now + 5000,
        });
        const status = response?.text ?? "";
        return status.includes("(read-indexes ") && !status.includes("(catching-up)")
          ? status
          : null;
      });
      client.close();
      expect(text).toMatch(/\(read-indexes [1-9]/);
    },
  );

  await step("all nodes are healthy and follow the leader", async () => {
    await expectDoctor(({ exit, stdout }, leader) => {
      const others = [1, 2, 3].filter((id) => id !== leader);
      expect([exit, stdout]).toEqual([
        0,
        `Node ${leader} is the leader, and nodes ${others.join(" and ")} follow.\n`,
      ]);
    });
  });

  await step("a suspect job is named, without changing the exit code", async () => {
    const boat = await connect({
      nodes: `127.0.0.1:${basePort}`,
      secretFile: cluster.secretFile,
      timeoutMs: 30_000,
    });
    const queue = boat.queue("q");
    await queue.add(0, { id: "`rusty-boat client`" });
    for (const _ of [1, 2]) {
      const started = Promise.withResolvers<void>();
      const worker = await queue.work(
        (_job, { signal }) => {
          started.resolve();
          return once(signal, "abort");
        },
        { onError() {} },
      );
      await started.promise;
      await worker.stop({ timeoutMs: 0 });
    }
    await expectDoctor(({ exit, stdout }) => {
      expect([exit, stdout.split("\n")[1]]).toEqual([
        0,
        '  job "`rusty-boat client`" in queue "q" may be a poison job: 2 interruptions',
      ]);
    }, "--timeout=10s");
    await queue.remove();
    boat.close();
  });

  await step("one node is killed, and then its journal is damaged", async () => {
    const leader = await cluster.leader();
    const [victim] = [1, 2, 3].filter((id) => id !== leader) as [number];
    await cluster.runClusterCommand("kill", `${victim}`);
    const expectOnlyVictim = ({ exit, stdout }: ExecutableResult, current: number) =>
      expect([exit, stdout.split("\n")[0]]).toEqual([
        1,
        `Node ${current} is the leader, but node ${victim} does not respond (stopped).`,
      ]);
    await expectDoctor((killed, current) => {
      expectOnlyVictim(killed, current);
      expect(killed.stdout.split("\n")[1]).toMatch(
        new RegExp(`^  node ${victim} can start from its files: they are intact up to entry \\d+`),
      );
    });

    const bytes = readFileSync(cluster.file(victim));
    bytes[100]! ^= 0xff;
    writeFileSync(cluster.file(victim), bytes);
    await expectDoctor((damaged, current) => {
      expectOnlyVictim(damaged, current);
      expect(damaged.stdout).toContain(
        `node ${victim} cannot start: ${cluster.file(victim)} is damaged`,
      );
    });
  });

  await step("all nodes are stopped", async () => {
    await cluster.runClusterCommand("down");
    const { exit, stdout } = await doctor();
    expect(exit).toBe(3);
    expect(stdout).toStartWith("No node responds: stopped.\n");
    expect(stdout.match(/can start from its files/g)).toHaveLength(2);
  });
});
