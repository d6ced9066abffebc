/** Checks watch modes, hot reloading and bundling, without a web framework. */
import assert from "node:assert/strict";
import { cpSync, mkdirSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { Program, until } from "../../shared/processes.ts";
import { root } from "../../shared/programs.ts";
import type { Project, Row } from "./project.ts";

const counting = `import { boat } from "./lib/boat.js";
  console.log("first version", await boat.increment("starts"));`;

/**
 * Repeats an edit until the program prints the expected output. A single edit can be missed,
 * because a file watcher starts only some time after the file is loaded.
 */
async function editUntil(program: Program, expected: RegExp, edit: () => void): Promise<void> {
  let editedAt = Number.NEGATIVE_INFINITY;
  await until(() => {
    if (expected.test(program.text)) return true;
    if (performance.now() < editedAt + 10_000) return false;
    editedAt = performance.now();
    edit();
    return false;
  }, `${expected}`);
}

/** Returns a check that an edit restarts the program, and that its data survives the restart. */
export const restarts =
  (line: string, file = "main.js", code = counting) =>
  async ({ write, edit, run }: Project): Promise<void> => {
    write({ [file]: code });
    const program = await run(`${line} ${file}`).printed(/first version 1/);
    await editUntil(program, /second version [2-9]/, () =>
      edit(file, { from: "first", to: "second" }),
    );
    assert.doesNotMatch(program.text, /Error|Warning/);
  };

const countingTest = `import { after, test } from "node:test";
  import { boat } from "./lib/boat.js";
  after(() => boat.dispose());
  test("counts", async () => console.log("first version", await boat.increment("starts")));`;

/**
 * Returns a check that an application compiled with Bun runs without node_modules. `install` can
 * replace the installed package first.
 */
const compiles =
  (install: (installed: string) => void) =>
  async ({ folder, write, run }: Project): Promise<void> => {
    install(join(folder, "node_modules", "rusty-boat"));
    write({ "main.js": `${counting} await boat.dispose();` });
    await run("build main.js --compile --outfile elsewhere/app").output();
    rmSync(join(folder, "node_modules"), { recursive: true });
    for (const count of [1, 2]) {
      const app = new Program(join(folder, "elsewhere"), [join(folder, "elsewhere", "app")]);
      assert.equal(await app.output(), `first version ${count}\n`);
    }
  };

export const reloadRows: readonly Row[] = [
  { name: "node --watch", runtime: "node", check: restarts("--watch") },
  {
    name: "node --test --watch",
    runtime: "node",
    check: restarts("--test --watch", "a.test.js", countingTest),
  },
  {
    ...{ name: "tsx watch", runtime: "node", packages: ["tsx@4.23.18"] },
    check: restarts("node_modules/.bin/tsx watch", "main.ts"),
  },
  {
    name: "bun --hot, and the worker of a replaced module ends",
    runtime: "bun",
    async check({ write, edit, run, command }) {
      write({
        "main.js": `import "./lib/jobs.js";
          import { boat } from "./lib/boat.js";
          const start = await boat.increment("starts");
          for (let job = 0; job < 10; job++) await boat.queue("mail").add({ to: start });`,
      });
      const program = await run("--hot main.js").printed(/(mail to 1\n.*){10}/s);
      await editUntil(program, /(letter to 2\n.*){10}/s, () =>
        edit("lib/jobs.js", { from: "mail to", to: "letter to" }),
      );
      assert.doesNotMatch(program.text, /mail to 2|Error|Warning/);
      assert.equal(await command("client get starts"), "2");
    },
  },
  {
    name: "bun build --compile, with the built package",
    runtime: "bun",
    check: compiles(() => {}),
  },
  {
    name: "bun build --compile, with an installation from git",
    runtime: "bun",
    check: compiles((installed) => {
      rmSync(installed, { recursive: true });
      mkdirSync(installed);
      for (const part of ["package.json", "src", "dist/library"])
        cpSync(join(root, part), join(installed, part), { recursive: true });
      symlinkSync(join(root, "node_modules"), join(installed, "node_modules"));
    }),
  },
  {
    name: "two copies of the library share a folder and their errors",
    runtime: "node",
    async check({ folder, write, run }) {
      cpSync(join(folder, "node_modules"), join(folder, "copy/node_modules"), { recursive: true });
      cpSync(join(folder, "lib"), join(folder, "copy"), { recursive: true });
      write({
        "main.js": `import { ConditionFailedError } from "rusty-boat";
          const { boat: one } = await import("./lib/boat.js");
          const { boat: other } = await import("./copy/boat.js");
          await one.put("owner", "ann");
          await one.dispose();
          const error = await other.put("owner", "bob", { ifAbsent: true }).catch((error) => error);
          console.log(one.constructor === other.constructor, error instanceof ConditionFailedError);
          await other.dispose();`,
      });
      assert.equal(await run("main.js").output(), "false true\n");
    },
  },
];
