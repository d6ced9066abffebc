/** Tests the completion scripts by running them in the real shells. */
import { describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { lacksProgram } from "../../support/harness/skip.ts";
import { runArgv } from "./support.ts";

/**
 * For each shell, a program that prints the completions for a command line. `$1` is the completion
 * script, and the remaining arguments are the words of the line.
 */
const programs = {
  bash: `compopt() { files=; }; files=app.key; source "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($#-1)); _rusty_boat; printf '%s\\n' "\${COMPREPLY[@]-$files}"`,
  zsh: `compdef() { :; }; _files() { print app.key; }; _describe() { print -l -- \${(M)\${items%%:*}:#$words[CURRENT]*}; }; compadd() { shift; print -l -- $*; }
    source "$1"; shift; words=("$@"); CURRENT=$#; _rusty_boat`,
  fish: `source $argv[1]; complete -C "$argv[2..-1]" | string replace -r '\\t.*' ''`,
} as const;

describe.each(Object.keys(programs) as (keyof typeof programs)[])("%s completion", (shell) => {
  test.skipIf(lacksProgram(shell))(
    "completes commands, flags, flag values and file names",
    async () => {
      const { stdout } = await runArgv(rootCommand, ["--completion", shell]);
      const cwd = mkdtempSync(join(tmpdir(), "rusty-boat-completion-"));
      using _ = { [Symbol.dispose]: () => rmSync(cwd, { recursive: true }) };
      const script = join(cwd, ".script");
      writeFileSync(join(cwd, "app.key"), "");
      writeFileSync(script, stdout);
      const complete = (...words: readonly string[]): readonly string[] => {
        const name = shell === "fish" ? [] : [shell];
        const argv = [shell, "-c", programs[shell], ...name, script, "rusty-boat", ...words];
        const lines = Bun.spawnSync(argv, { cwd }).stdout.toString().trim().split("\n");
        return lines.sort();
      };
      expect(complete("cl")).toEqual(["client", "cluster"]);
      expect(complete("cluster", "re")).toEqual([
        "recover",
        "remove",
        "replace",
        "restart",
        "restore",
        "resume",
      ]);
      expect(complete("--json", "client", "put", "--tt")).toEqual(["--ttl"]);
      expect(complete("cluster", "client-secret", "--role", "")).toEqual([
        "client",
        "operator",
        "reader",
      ]);
      const expectingFiles = [
        ...["client get --secret-file", "client --secret-file", "client import", "inspect"],
        ...["--data", "cluster up --data", "cluster backup", "cluster restore", "node --http-cert"],
        ...["client put k --file", "inspect a.log --diff", "cluster recover --out"],
      ];
      for (const line of expectingFiles)
        expect(complete(...line.split(" "), ""), line).toEqual(["app.key"]);
      expect(complete("client", "import", "--form")).toEqual(["--format"]);
      expect(complete("client", "put", "--ttl", "")).toEqual([""]);
    },
  );
});
