/** Tests the `cluster up` dashboard on a fake terminal. */
import { afterEach, expect, test } from "bun:test";
import { Dashboard } from "../../../src/cli/commands/cluster/dashboard.ts";
import { clusterStatus } from "../../../src/diagnostics/reports/cluster-status.ts";
import { restoreStubs, settle, stub } from "../../support/harness/stubs.ts";

const { setRawMode } = process.stdin;
afterEach(() => {
  restoreStubs();
  process.stdin.setRawMode = setRawMode;
});

function openDashboard() {
  process.stdin.setRawMode = () => {};
  for (const name of ["setEncoding", "pause"]) stub(process.stdin, name, () => {});
  const on = stub(process.stdin, "on", () => {});
  const [requests, written] = [[], []];
  const dashboard = new Dashboard({
    output: {
      colors: new Proxy({}, { get: () => (text: string) => text }),
      write: async (text) => void written.push(text),
      flush() {},
    },
    cluster: {
      nodes: [1, 2, 10].map((id) => ({ id, state: "running", pid: 100, exit: null })),
      status: clusterStatus([]),
      partition: null,
      execute: async (request) => void requests.push(request),
    },
  });
  return { dashboard, requests, written, type: on.mock.lastCall[1] };
}

test("each partition prompt starts empty, and keys act as commands again afterwards", async () => {
  const { dashboard, requests, type } = openDashboard();
  for (const keys of ["x1/2\r", "h", "x2", "\u001b", "h", "x10/1\r"]) type(keys);
  await dashboard.close();
  expect(requests.map(({ kind, partition }) => partition?.groups ?? kind)).toEqual([
    [[1], [2]],
    "heal",
    "heal",
    [[10], [1]],
  ]);
});

test("each redraw erases exactly the lines of the previous table", async () => {
  const { dashboard, written, type } = openDashboard();
  for (const key of "??") type(key);
  await settle();
  await dashboard.close();
  const erased = written.map((text) => Number(/^.\[(\d+)A/.exec(text)?.[1] ?? 0));
  const drawn = written.map((text) => text.split("\n").length - 1);
  expect(erased).toEqual([0, ...drawn.slice(0, -1)]);
  expect(erased).toHaveLength(3);
});
