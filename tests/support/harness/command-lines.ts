/**
 * Command lines that exercise every CLI command, and a function that runs them against a real
 * cluster. They are the input for tests/long/releases/compatibility.test.ts.
 *
 * Add a line for each new command or kind of result. Changing or removing a line that the last
 * release has run is a difference, which tests/support/differential/accepted.ts must list.
 */
import { cpSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually, jitVariables, temporaryFolder } from "./real-cluster.ts";

export type CommandLine = {
  /**
   * The arguments, without the program name. Single quotes group words into one argument. A
   * placeholder such as `{revision}` is replaced with the latest value of that field in an earlier
   * result. The output is JSON unless the line includes `--sexpr` or `--no-json`.
   */
  readonly line: string;
  /** The expected exit code. Defaults to 0. */
  readonly exit?: number;
  /** Also accepts exit code 1, which the command can return on a busy machine. */
  readonly mayBeDegraded?: true;
  readonly stdin?: string;
  readonly environment?: Readonly<Record<string, string>>;
  /**
   * Set if the command runs until it is interrupted. It is sent SIGINT after its first line of
   * output.
   */
  readonly isEndless?: true;
  /** A string that must appear in stdout. */
  readonly prints?: string;
};

type Session = {
  readonly folder: string;
  /** The values to substitute for `{name}` placeholders. */
  readonly values: Record<string, unknown>;
  /**
   * Waits until `cluster up` prints a match for `pattern`. The search starts at the previous call's
   * match.
   */
  readonly waitForEvent: (pattern: RegExp) => Promise<void>;
  readonly supervisorExited: Promise<unknown>;
};

type Step = string | CommandLine | ((session: Session) => unknown);

const lineOf = (step: string | CommandLine): CommandLine =>
  typeof step === "string" ? { line: step } : step;
const fails = (exit: number, line: string): CommandLine => ({ line, exit });

const clientSteps: readonly Step[] = [
  "client put a 1",
  "client put a 2 --if-revision {revision}",
  "client get a",
  "client put a 3 --if-revision={revision}",
  { line: "client watch a --from {revision} --count 1", prints: '"value":"3"' },
  {
    line: "client",
    stdin: '(put "a" "5" (if-revision {revision}))\n(list "a")\nget a --revision\n',
  },
  "client history a",
  "client ls a",
  fails(1, "client put a 6 --if-revision 1"),
  "client get a --revision --sexpr",
  `client lock l -- sh -c '"$0" client txn "(if (= (revision \\"$RUSTY_BOAT_LOCK_KEY\\") $RUSTY_BOAT_FENCING_TOKEN) (put \\"a\\" \\"6\\"))"' {program}`,
  "client get a --revision",
  "client put a 7 --if-revision {revision}",
  "client get a --at {revision}",
  "client ls --at {revision}",
  "client watch a --from {revision} --prev --count 1",
  `client txn '(if (= (revision "a") {revision}) (do (list "a") (delete-range "z")))'`,
  "client del --prefix z",
  "client lease grant 1h --lease 9000",
  fails(1, "client lease grant 1h --lease 9000"),
  fails(1, "client get a --at 99999"),
  "client lock s --limit 2 -- {program} client lock s --limit 2 --show",
  "client put b text --ttl 1h",
  "client put c 1 --if-absent --sexpr",
  "client put t 1 --ttl 1h --sexpr",
  { line: "client put v --stdin", stdin: "value" },
  // `inspect --at 100` must find a binary value. On a busy machine, `j` is imported after entry 100.
  { line: "client import -", stdin: '{"key":"w","value":{"b64":"/w=="}}\n' },
  "client cas c 1 2",
  "client incr c 5",
  "client expire t --ttl 1h",
  "client expire t --expires-at 2040-01-31T17:00Z",
  fails(1, "client expire missing --ttl 1h"),
  "client mput d 1 e 2",
  `client txn '(if (exists "c") (do (get "c") (incr "c") (put "f" "1") (delete "d") (delete "z")) (get "a"))'`,
  "client del e",
  "client history e",
  "client history e --sexpr",
  "client get b --stale",
  "client get b --logged --sexpr",
  "client ls --values --limit 2 --max-staleness 1m",
  "client ls --logged --sexpr",
  "client watch e --from 1 --count 2",
  "client watch e --from 1 --count 1 --sexpr",
  "client lease grant 1h --sexpr",
  "client lease grant 1h",
  "client put g 1 --lease {lease}",
  "client lease keep-alive {lease}",
  "client lease ls",
  "client lease revoke {lease}",
  { line: "client", stdin: '(Set "h" "1")\n(Get . "h")\n(noop)\n(leases)\n(list "h")\ndel h\n' },
  "client lock l -- {program} client lock l --show",
  "client lock l -- {program} client lock l --show --sexpr",
  fails(1, "client lock l -- {program} client lock l --wait 0 -- true"),
  "client elect e -- {program} client elect e --show",
  { line: "client elect e", isEndless: true, exit: 130 },
  { line: "client elect e --observe", isEndless: true, exit: 130 },
  "client export c",
  ({ folder }) => {
    const keys = ['{"key":"i","value":"1","rev":7}', '{"key":"j","value":{"b64":"/w=="},"rev":8}'];
    const first = '{"export":"rusty-boat","version":1,"prefix":"","index":9}';
    const lines = [first, ...keys, '{"end":"rusty-boat","keys":2}'];
    writeFileSync(join(folder, "export.jsonl"), `${lines.join("\n")}\n`);
  },
  fails(1, "client get i"),
  { line: "client import -", stdin: "no export\n", exit: 2 },
  "client import export.jsonl",
  "client import export.jsonl --sexpr",
  "client get j",
  "inspect data/node1.log --key v",
  "client outcome {session}-1",
  "client outcome {session}-1 --sexpr",
  fails(1, "client outcome {session}-2"),
  fails(5, "client outcome 99999-1"),
  fails(1, "client get z"),
  fails(1, "client get z --sexpr"),
  fails(1, "client del z"),
  fails(1, "client cas c 0 1"),
  fails(1, "client incr b"),
  fails(1, "client lease revoke 99999"),
  fails(1, "client lock l --show"),
  fails(2, "client get a b"),
  fails(2, "client get a --stale --any"),
  fails(2, "client put"),
  fails(2, "client get a --frobnicate"),
  fails(2, "client txn '(frobnicate)'"),
  fails(7, "client import missing.jsonl"),
  fails(127, "client lock l -- ./missing"),
  "client queue add added 1 --id a",
  "client bench --ops 1100 --keys 2 --clients 8",
  "client compact 2",
];

const clusterSteps: readonly Step[] = [
  "--version",
  "cluster kill 1",
  ({ waitForEvent }) => waitForEvent(/"leader-lost"/),
  fails(3, "cluster status"),
  "cluster restart 1",
  ({ waitForEvent }) => waitForEvent(/"event":"leader"/),
  { line: "cluster doctor", mayBeDegraded: true },
  "cluster rotate-secret",
  // Inject the faults into a learner so that they cause no election. An election would make the
  // data files differ from run to run.
  "cluster add --learner",
  "cluster pause 2",
  "cluster resume 2",
  fails(1, "cluster resume 2"),
  "cluster partition 1/2",
  "cluster heal",
  "cluster stop 2",
  "cluster restart 2",
  "cluster promote 2",
  "cluster status",
  "cluster add",
  "cluster remove {node}",
  { line: "cluster add", environment: { RUSTY_BOAT_NODES: "127.0.0.1:24999" } },
  "cluster replace {node}",
  "cluster remove {node}",
  "cluster upgrade",
  "client put b other --keep-lease",
  "cluster transfer 1",
  "cluster status --sexpr",
  "client status",
  "cluster show",
  "cluster show leader --sexpr",
  "cluster client-secret --role reader",
  "cluster client-secret --secret-file secret",
  fails(2, "cluster partition 1/99"),
  fails(1, "cluster remove 99"),
  "cluster logs 1 --lines 1",
  ({ folder, values }) =>
    eventually("a snapshot", () => {
      const name = readdirSync(join(folder, "data")).find((name) =>
        /^node1\..*\.snap(shot)?$/.test(name),
      );
      values["snapshotFile"] = `data/${name}`;
      return name ?? null;
    }),
  "cluster remove 2",
  "cluster down",
  ({ supervisorExited }) => supervisorExited,
];

const fileSteps: readonly Step[] = [
  "node --id 1 --check --secret-file secret",
  "node --id 1 --check --secret-file secret --sexpr",
  "node --id 9 --check --insecure --data other --join {address} --replaces 2",
  "inspect data/node1.log",
  { line: "inspect data/node1.log --brief --no-json", prints: "(committed " },
  "inspect data/node1.log --records",
  "inspect data/node1.log --key a",
  "inspect data/node1.log --at 100",
  "inspect data/node1.log --summary",
  "inspect data/node1.log --verify",
  "inspect data/node1.log --diff data/node1.log",
  "inspect {snapshotFile}",
  "inspect {snapshotFile} --summary",
  "inspect {snapshotFile} --verify",
  fails(2, "inspect missing.log"),
  fails(1, "inspect data/node1.log --at 99999"),
  "cluster recover --dry-run",
  { line: "inspect data/node1.log --kind batch-header,peer", prints: '"durableOffset":' },
  { line: "cluster recover --from 1 --out one --size 1", prints: '"nodes":[1]' },
  fails(2, "cluster recover --from 1 --out one"),
  {
    line: "cluster recover --from 1 --out two",
    environment: { RUSTY_BOAT_NODES: "127.0.0.1:24999" },
  },
  ({ folder }) => {
    for (const copy of ["accepted", "damaged", "torn"])
      cpSync(join(folder, "data"), join(folder, copy), { recursive: true });
    const bytes = readFileSync(join(folder, "data", "node1.log"));
    truncateSync(join(folder, "torn", "node1.log"), bytes.length - 5);
    writeFileSync(join(folder, "damaged", "node1.log"), bytes.fill(0x55, 2000, 2004));
  },
  "node --id 2 --data accepted --accept-copied-data",
  "cluster up --data accepted --accept-copied-data",
  "inspect torn/node1.log",
  "inspect torn/node1.log --verify",
  fails(6, "inspect damaged/node1.log --verify"),
];

export type LineResult = CommandLine & {
  readonly exitCode: number;
  readonly stdout: string;
  readonly stderr: string;
};

/** Parses the lines of `text` that are JSON objects, and skips all other lines. */
export const objectsIn = (text: string): readonly Record<string, unknown>[] =>
  text.split("\n").flatMap((line) => (line.startsWith('{"') ? [JSON.parse(line)] : []));

/**
 * Runs the command lines in an empty folder.
 * Uses ports `basePort - 1` through `basePort + 9`. The last result is from `cluster up`.
 */
export async function runCommandLines(options: {
  readonly program: string;
  readonly basePort: number;
  /** Called once while the cluster is running, after the client commands. */
  readonly whileRunning?: () => Promise<void>;
}): Promise<readonly LineResult[]> {
  const { program, basePort } = options;
  const folder = temporaryFolder();
  writeFileSync(join(folder, "secret"), `peer:${"ab".repeat(32)}\n`, { mode: 0o600 });
  const values: Session["values"] = { program, address: `127.0.0.1:${basePort}` };
  const fill = (text: string) => text.replace(/\{(\w+)\}/g, (_, name) => `${values[name]}`);

  const start = ({ line, stdin = "", environment, isEndless }: CommandLine) => {
    const words = [...line.matchAll(/'([^']*)'|\S+/g)].map(([word, quoted]) =>
      fill(quoted ?? word),
    );
    const child = Bun.spawn([program, ...words], {
      cwd: folder,
      env: { ...jitVariables, PATH: process.env["PATH"], RUSTY_BOAT_JSON: "1", ...environment },
      stdin: new Blob([fill(stdin)]),
      stderr: "pipe",
      // Kill the command if it hangs.
      timeout: 600_000,
    });
    const running = { child, stdout: "" };
    const read = async () => {
      for await (const text of child.stdout.pipeThrough(new TextDecoderStream())) {
        if (isEndless === true && running.stdout === "") child.kill("SIGINT");
        running.stdout += text;
      }
    };
    const ended = Promise.all([child.stderr.text(), child.exited, read()]).then(
      ([stderr, exitCode]) => ({ exitCode, stdout: running.stdout, stderr }),
    );
    return Object.assign(running, { ended });
  };

  const up = { line: `cluster up 1 --base-port ${basePort} --snapshot-every 1000` };
  const supervisor = start(up);
  let seen = 0;
  const waitForEvent = async (pattern: RegExp): Promise<void> => {
    const { index } = await eventually(`an event like ${pattern}`, () =>
      pattern.exec(supervisor.stdout.slice(seen)),
    );
    seen += index;
  };
  const session = { folder, values, waitForEvent, supervisorExited: supervisor.ended };
  const results: LineResult[] = [];
  try {
    await waitForEvent(/"event":"ready"/);
    const whileRunning = () => options.whileRunning?.();
    for (const step of [...clientSteps, whileRunning, ...clusterSteps, ...fileSteps]) {
      if (typeof step === "function") {
        await step(session);
        continue;
      }
      const line = lineOf(step);
      const exit = line.exit ?? 0;
      const result = { ...line, exit, ...(await start(line).ended) };
      results.push(result);
      for (const object of objectsIn(result.stdout)) Object.assign(values, object);
    }
    const line = up.line.replace(`${basePort}`, "PORT");
    const ended = await supervisor.ended;
    return [...results, { line, ...ended, stdout: withPageInReadyEvent(ended.stdout) }];
  } finally {
    supervisor.child.kill("SIGKILL");
    await supervisor.ended;
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Moves the web UI's address into the `ready` event. If the HTTP server starts after the election,
 * `cluster up` prints the address in a later `page` event instead. Every release has this race, so
 * the output is normalized before it is compared.
 */
function withPageInReadyEvent(stdout: string): string {
  const late = objectsIn(stdout).find(({ event }) => event === "page");
  if (late === undefined) return stdout;
  return stdout
    .split("\n")
    .filter((line) => !line.includes('"event":"page"'))
    .map((line) =>
      line.includes('"event":"ready"')
        ? JSON.stringify({ ...JSON.parse(line), page: late["page"] })
        : line,
    )
    .join("\n");
}
