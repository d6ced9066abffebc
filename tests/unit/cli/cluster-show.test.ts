/** Tests how `cluster show` prints the state of the nodes and changes to that state. */
import { afterEach, describe, expect, setSystemTime, spyOn, test } from "bun:test";
import * as dns from "node:dns/promises";
import { parseSexp } from "../../../src/base/sexpr.ts";
import type { ClientContext } from "../../../src/cli/commands/client/connection.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { formatSnapshot } from "../../../src/cli/output/node-snapshot.ts";
import { chooseColors, noColors } from "../../../src/cli/output/output.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import type { StatusResult } from "../../../src/diagnostics/reports/cluster-status.ts";
import { TextSink } from "./support.ts";

const common =
  '(members (voters 1 2 3)) (addresses (1 "127.0.0.1:1") (2 "127.0.0.1:2") (3 "127.0.0.1:3")) ' +
  '(release "1.0.0") (applied 6) (store (revision 2) (keys 1) (hash "aa")) (space (used 163))';
const raft = "(term 2) (voted-for 1) (leader 1) (commit 7) (durable 7) (log (first 1) (last 8))";
const leader = (match = 0): string =>
  `(node 1 (role leader) ${raft} (followers (2 (match 8) (next 9) (mode replicating) (in-flight 0)) ` +
  `(3 (match ${match}) (next 8) (mode probing) (in-flight 1))) ${common})`;
const follower = (id: number, extra = ""): string =>
  `(node ${id} (role follower) ${raft} ${common}${extra})`;

/** The status texts of nodes 1, 2 and 3. An item is null if that node is not running. */
type Round = readonly (string | null)[];

const firstNode = ["--nodes", "127.0.0.1:1"];

/**
 * Runs `cluster show`, by default with only node 1 on the command line. If there are several
 * rounds, Ctrl-C is simulated during the last one.
 */
async function show(words: readonly string[], ...rounds: readonly Round[]) {
  const asked = new Map<number, number>();
  const answer = (port: number): StatusResult => {
    const round = asked.get(port) ?? 0;
    asked.set(port, round + 1);
    if (port === 1 && round > 0 && round === rounds.length - 1) process.emit("SIGINT", "SIGINT");
    const text = rounds[round]?.[port - 1] ?? null;
    return text === null ? { kind: "refused" } : { kind: "answered", text, cluster: 1 };
  };
  const client: Pick<ClientContext, "queryStatus"> = {
    queryStatus: async ({ nodes }) => nodes.map(({ port }) => answer(port)),
  };
  const stdout = new TextSink();
  const stderr = new TextSink();
  const exit = await runCommandLine(rootCommand, {
    argv: ["cluster", "show", ...(words.includes("--nodes") ? [] : firstNode), ...words],
    environment: {},
    isStdinTerminal: false,
    client: client as ClientContext,
    stdout: { sink: stdout, isTerminal: false },
    stderr: { sink: stderr, isTerminal: false },
  });
  return { exit, stdout: stdout.text, stderr: stderr.text };
}

const round: Round = [leader(), follower(2, " (disk full)"), null];

const shownLeader = `(node 1 (role leader) (term 2) (voted-for 1) (leader 1)
  (log (first 1) (last 8)) (commit 7) (applied 6)
  (followers
    (2 (match 8) (next 9) (mode replicating) (in-flight 0))
    (3 (match 0) (next 8) (mode probing) (in-flight 1)))
  (members (voters 1 2 3)) (store (revision 2) (keys 1) (bytes 163)))
`;
const shownFollower = `(node 2 (role follower) (term 2) (voted-for 1) (leader 1)
  (log (first 1) (last 8)) (commit 7) (applied 6)
  (members (voters 1 2 3)) (store (revision 2) (keys 1) (bytes 163))
  (disk full))
`;
const shownAbsent = '(node 3 (unreachable "127.0.0.1:3" "connection refused"))\n';

test("shows the Raft and store state of every member, plus anything unusual", async () => {
  const stdout = shownLeader + shownFollower + shownAbsent;
  expect(await show([], round)).toEqual({ exit: 0, stdout, stderr: "" });
});

test.each([
  ["leader", 0, shownLeader],
  ["node2", 0, shownFollower],
  ["3", 3, shownAbsent],
])('the argument "%s" shows only that node', async (name, exit, stdout) => {
  expect(await show([name], round)).toEqual({ exit, stdout, stderr: "" });
});

test("works without a leader, unless the leader is requested", async () => {
  const leaderless = [1, 2, 3].map((id) => follower(id).replace("(leader 1)", "(leader none)"));
  expect(await show([], leaderless)).toMatchObject({ exit: 0, stderr: "" });
  const { exit, stderr } = await show(["leader"], leaderless);
  expect([exit, stderr.split("\n")[0]]).toEqual([4, expect.stringContaining("has no leader")]);
});

test("lists the members if the requested node is not one of them", async () => {
  const { exit, stderr } = await show(["9"], round);
  expect(exit).toBe(2);
  expect(stderr).toContain("expected a node in the cluster: 1, 2, 3");
  expect(stderr).toContain("cluster show 1");
});

test.each([[[]], [["2"]]])("fails if no node responds (arguments: %j)", async (words) => {
  const result = await show(words, [null]);
  expect(result).toEqual({
    exit: 3,
    stdout: "",
    stderr: expect.stringContaining("no node responds"),
  });
});

test("--full prints every field, in the same format as SIGUSR1", async () => {
  const { stdout } = await show(["2", "--full"], round);
  expect(stdout).toBe(`${formatSnapshot(round[1]!, { columns: 80, colors: noColors })}\n`);
  expect(stdout).toBe(`(node 2 (role follower) (term 2) (voted-for 1) (leader 1)
  (log (first 1) (last 8)) (commit 7) (applied 6)
  (members (voters 1 2 3)) (store (revision 2) (keys 1) (hash "aa")) (disk full)
  (durable 7)
  (addresses (1 "127.0.0.1:1") (2 "127.0.0.1:2") (3 "127.0.0.1:3"))
  (release "1.0.0") (space (used 163)))
`);
});

test("followers are printed one per line, even in a wide terminal", () => {
  const text = formatSnapshot(leader(), { columns: 200, colors: noColors });
  expect(text.split("\n").slice(0, 5)).toEqual(shownLeader.split("\n").slice(0, 5));
});

test("the state of a node that is still starting can be printed", () => {
  expect(formatSnapshot("(starting)", { columns: 80, colors: noColors })).toBe("(starting)");
});

test("the leader and unreachable nodes are highlighted", async () => {
  const { bold, magenta, red } = chooseColors({
    isTerminal: true,
    isForced: true,
    environment: {},
  });
  const { stdout } = await show(["--color"], round);
  expect(stdout.split(bold(magenta("leader")))).toHaveLength(2);
  expect(stdout).toEndWith(`${red(shownAbsent.trimEnd())}\n`);
});

test("--sexpr and --json print each node's complete state on one line", async () => {
  const sexpr = await show(["--sexpr"], round);
  expect(sexpr.stdout).toBe(`${round[0]}\n${round[1]}\n${shownAbsent}`);
  const [first, , third] = (await show(["--json"], round)).stdout.split("\n");
  const progress = { role: "leader", term: 2, last: 8, commit: 7, applied: 6 };
  expect(JSON.parse(first!)).toEqual({
    node: 1,
    address: "127.0.0.1:1",
    ...progress,
    error: null,
    snapshot: round[0],
  });
  expect(JSON.parse(third!)).toMatchObject({
    role: null,
    error: "connection refused",
    snapshot: null,
  });
});

describe("--follow", () => {
  afterEach(() => void setSystemTime());

  test("prints changes, even after the node that reported the members has failed", async () => {
    setSystemTime(new Date("2030-01-01T10:00:00.123Z"));
    const elected = follower(2).replace("follower", "candidate").replace("(term 2)", "(term 3)");
    const { exit, stdout } = await show(
      ["--follow"],
      round,
      [leader(5), follower(2).replace("(durable 7)", "(durable 8)"), null],
      [null, elected, follower(3)],
    );
    expect(exit).toBe(130);
    expect(stdout).toBe(`${shownLeader}${shownFollower}${shownAbsent}(node 1 10:00:00.123
  (followers (3 (match 5) (next 8) (mode probing) (in-flight 1))))
(node 2 10:00:00.123 (no disk))
(node 1 10:00:00.123 (unreachable "127.0.0.1:1" "connection refused"))
(node 2 10:00:00.123 (role candidate) (term 3))
(node 3 10:00:00.123 (role follower) (term 2) (voted-for 1) (leader 1)
  (log (first 1) (last 8)) (commit 7) (applied 6) (members (voters 1 2 3))
  (store (revision 2) (keys 1) (bytes 163)))
`);
    expect(parseSexp(`(${stdout})`).kind).toBe("list");
  });

  test("keeps showing a node whose name can no longer be resolved", async () => {
    using lookup = spyOn(dns, "lookup").mockRejectedValue(new Error("no answer"));
    lookup.mockResolvedValueOnce([{ address: "127.0.0.1" }]);
    const { stdout } = await show(["--follow", "--nodes", "first.test:1"], round, round, round);
    expect(stdout).toBe(`${shownLeader}${shownFollower}${shownAbsent}`);
  });
});

test("`leader --follow` switches to the next leader", async () => {
  const elected = (id, role) =>
    follower(id)
      .replace("follower", role)
      .replace("(term 2)", "(term 3)")
      .replace("(leader 1)", "(leader 2)");
  const next: Round = [null, elected(2, "leader"), elected(3, "follower")];
  const { stdout } = await show(["leader", "--follow"], [leader(), follower(2), follower(3)], next);
  expect(stdout).toStartWith(`${shownLeader}(node 2 (role leader) (term 3)`);
});

test("the followers field is omitted for a leader without followers", async () => {
  const alone = `(node 1 (role leader) ${raft} (followers) ${common})`;
  const { stdout } = await show(["1"], [alone]);
  expect([stdout.includes("(role leader)"), stdout.includes("followers")]).toEqual([true, false]);
});
