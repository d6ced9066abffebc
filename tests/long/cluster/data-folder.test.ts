/**
 * Runs random sequences of `open` calls, writes, commands, kills and disk losses on one data
 * folder, from processes that belong to two users. An acknowledged write may disappear only if the
 * disk is lost before the write reaches the backup.
 *
 * FOLDER_RUNS sets the number of sequences. The first sequence is always the same.
 */
import { beforeAll, expect, test } from "bun:test";
import { chownSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import type { OpenOptions } from "../../../src/embedded.ts";
import type { Answer, Call } from "../../support/harness/folder-program.ts";
import { fc } from "../../support/harness/properties.ts";
import { lacks } from "../../support/harness/skip.ts";
import { runArgv } from "../../unit/cli/support.ts";

const programPath = join(import.meta.dir, "../../support/harness/folder-program.ts");
const applicationUid = 65_534;
const probe = `process.setuid(${applicationUid}); require("node:fs").readFileSync(${JSON.stringify(programPath)}); process.chdir(${JSON.stringify(tmpdir())})`;
const hasTwoUsers = !lacks(
  "root, to run as a second user",
  Bun.spawnSync([process.execPath, "-e", probe]).success,
);

beforeAll(buildLibrary);

const openings = fc.record({
  kind: fc.constant("open" as const),
  shared: fc.constantFrom(true, true, true, false),
  backup: fc.constantFrom("none", "none", "backup", "restore", "restore"),
  memoryBytes: fc.constantFrom(undefined, undefined, 160 << 20, 256 << 20),
  isRoot: fc.boolean(),
  /** The program's first action after it opens the folder. */
  work: fc.constantFrom("nothing", "lock", "put", "put", "saved put"),
});
const byProgram = <Kind extends string>(...kinds: Kind[]) =>
  fc.record({ kind: fc.constantFrom(...kinds), program: fc.nat(3) });
const commands = fc.record({
  kind: fc.constant("command" as const),
  line: fc.constantFrom(
    "cluster up 1 --fresh",
    "cluster recover --dry-run",
    "cluster convert",
    "client put",
  ),
});
const steps = fc.oneof(
  { weight: 5, arbitrary: openings },
  { weight: 3, arbitrary: byProgram("put", "saved put", "lock") },
  { weight: 3, arbitrary: byProgram("kill", "dispose") },
  { weight: 3, arbitrary: commands },
  { weight: 2, arbitrary: fc.constant({ kind: "lose disk" as const }) },
);
type ValueOf<T> = T extends fc.Arbitrary<infer Value> ? Value : never;
type Opening = ValueOf<typeof openings>;

class Program {
  hasBackup = false;
  /**
   * True if a restore may have replaced the store that this program opened, so its calls may fail.
   */
  isOutdated = false;
  #answer = Promise.withResolvers<Answer>();
  readonly #child = Bun.spawn([process.execPath, programPath], {
    stderr: "inherit",
    ipc: (answer: Answer) => this.#answer.resolve(answer),
    onExit: () => this.#answer.resolve({ error: "the program has ended" }),
  });

  call(call: Call): Promise<Answer> {
    this.#answer = Promise.withResolvers();
    this.#child.send(call);
    return this.#answer.promise;
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#child.exited;
  }
}

class Machine {
  readonly #root = mkdtempSync(join(tmpdir(), "rusty-boat-folder-"));
  readonly #data = join(this.#root, "data");
  readonly #programs: Program[] = [];
  /**
   * The keys that the store on this disk must contain. `#saved` holds the keys that the backup must
   * contain.
   */
  #acknowledged = new Set<string>();
  #saved = new Set<string>();
  #hasUsedTarget = false;
  /**
   * True if the disk is new and no `restoreIfEmpty` has completed on it, so its store may be
   * unrelated to the backup.
   */
  #mayBeStray = false;
  #count = 0;

  constructor() {
    if (hasTwoUsers) chownSync(this.#root, applicationUid, applicationUid);
  }

  async run(step: ValueOf<typeof steps>): Promise<void> {
    if (step.kind === "open") return this.open(step);
    if (step.kind === "lose disk") return this.loseDisk();
    if (step.kind === "command") return this.#command(step.line);
    const program = this.#programs[step.program % this.#programs.length];
    if (program === undefined) return;
    if (step.kind !== "kill" && step.kind !== "dispose") return this.#work(program, step.kind);
    if (step.kind === "dispose") {
      expect(await program.call({ kind: "dispose" })).toEqual({});
      if (this.#savesWrites(program)) this.#saved = new Set(this.#acknowledged);
    }
    this.#programs.splice(this.#programs.indexOf(program), 1);
    await program.kill();
  }

  async open(opening: Opening): Promise<void> {
    const restoreIfEmpty = opening.backup === "restore";
    const options: OpenOptions = {
      data: this.#data,
      shared: opening.shared,
      restoreIfEmpty,
      ...(opening.backup !== "none" && { backup: join(this.#root, "backup") }),
      ...(opening.memoryBytes !== undefined && { memoryBytes: opening.memoryBytes }),
    };
    const isHeld = !opening.shared && (await this.#isServed());
    const program = new Program();
    this.#programs.push(program);
    const uid = hasTwoUsers && !opening.isRoot ? applicationUid : null;
    const answer = await program.call({ kind: "open", options, uid });
    const mayRefuse = restoreIfEmpty && this.#mayBeStray && this.#acknowledged.size > 0;
    if (isHeld) {
      expect(answer.error).toStartWith("folder-locked");
      return this.#programs.pop()!.kill();
    }
    if (mayRefuse && answer.error?.startsWith("backup-of-other-store")) {
      await this.#moveAside();
      return this.open(opening);
    }
    if (restoreIfEmpty) {
      for (const other of this.#programs)
        other.isOutdated ||= this.#mayBeStray && other !== program;
      this.#mayBeStray = false;
      this.#acknowledged = this.#acknowledged.union(this.#saved);
    }
    this.#check(answer);
    program.hasBackup = options.backup !== undefined;
    this.#hasUsedTarget ||= program.hasBackup;
    if (opening.work !== "nothing") await this.#work(program, opening.work);
  }

  async loseDisk(): Promise<void> {
    await this.killAll();
    rmSync(this.#data, { recursive: true, force: true });
    this.#acknowledged = new Set();
    this.#mayBeStray = this.#hasUsedTarget;
  }

  async killAll(): Promise<void> {
    await Promise.all(this.#programs.splice(0).map((program) => program.kill()));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.killAll();
    rmSync(this.#root, { recursive: true });
  }

  #savesWrites(program: Program): boolean {
    return program.hasBackup && !program.isOutdated && !this.#mayBeStray;
  }

  async #work(program: Program, work: "lock" | "put" | "saved put"): Promise<void> {
    const key = `key${++this.#count}`;
    const isSaved = work === "saved put" && this.#savesWrites(program);
    const answer = await program.call(
      work === "lock" ? { kind: work } : { kind: "put", key, isSaved },
    );
    if (program.isOutdated && answer.error?.startsWith("replaced")) return;
    if (work !== "lock") this.#acknowledged.add(key);
    this.#check(answer);
    if (isSaved) this.#saved = new Set(this.#acknowledged);
  }

  #check({ keys, error }: Answer): void {
    expect(error).toBeUndefined();
    expect([...this.#acknowledged].filter((key) => !keys!.includes(key))).toEqual([]);
  }

  /** Returns whether a program is serving the folder, after waiting for any takeover to finish. */
  async #isServed(): Promise<boolean> {
    await this.#programs[0]?.call({ kind: "list" });
    return this.#programs.length > 0;
  }

  async #command(line: string): Promise<void> {
    const isServed = await this.#isServed();
    // On a folder that is not in use, --fresh would be equivalent to losing the disk.
    if (!isServed && /fresh|put/.test(line)) return;
    const key = `key${++this.#count}`;
    const words = [...line.split(" "), ...(line === "client put" ? [key, "v"] : [])];
    const { exit, stderr } = await runArgv(rootCommand, [...words, "--data", this.#data]);
    if (line === "client put" && exit === 0) this.#acknowledged.add(key);
    if (isServed && /fresh|recover/.test(line)) expect(stderr).toContain("error[folder-locked]");
  }

  /**
   * Moves the stray store aside, as the error message advises, and checks that it still contains
   * its writes.
   */
  async #moveAside(): Promise<void> {
    await this.killAll();
    const aside = join(this.#root, `aside${++this.#count}`);
    mkdirSync(aside);
    for (const name of readdirSync(this.#data).filter((file) => file.startsWith("node")))
      renameSync(join(this.#data, name), join(aside, name));
    const reader = new Program();
    const answer = await reader.call({ kind: "open", options: { data: aside }, uid: null });
    await reader.kill();
    this.#check(answer);
    this.#acknowledged = new Set();
  }
}

const application: Opening = {
  kind: "open",
  shared: true,
  backup: "restore",
  memoryBytes: undefined,
  isRoot: false,
  work: "saved put",
};

/**
 * The fixed sequence. A script writes to the new disk before the application does. Later the
 * folder's owner is killed, and --fresh runs while the owner's client is still alive.
 */
const example: ValueOf<typeof steps>[] = [
  { kind: "lose disk" },
  { ...application, backup: "none", isRoot: true, work: "put" },
  application,
  { ...application, backup: "none", memoryBytes: 160 << 20, work: "put" },
  { kind: "kill", program: 0 },
  { kind: "command", line: "cluster up 1 --fresh" },
];

test("no acknowledged write disappears from a data folder", async () => {
  const sequences = fc.array(steps, { minLength: 10, maxLength: 14 });
  const property = fc.property(fc.boolean(), sequences, async (isInstalled, sequence) => {
    await using machine = new Machine();
    if (isInstalled) await machine.open(application);
    for (const step of sequence) await machine.run(step);
    await machine.killAll();
    await machine.open(application);
    await machine.loseDisk();
    await machine.open({ ...application, work: "nothing" });
  });
  const numRuns = Number(process.env.FOLDER_RUNS ?? 2);
  await fc.assert(property, { numRuns, examples: [[true, example]], endOnFailure: true });
});
