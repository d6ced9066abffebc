/**
 * Checks the backup services in docs/deploy. The CLI must accept their arguments and environment
 * variables, and get as far as connecting to the cluster.
 */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import { lacksPosix } from "../../support/harness/skip.ts";

const read = (name: string): string =>
  readFileSync(join(import.meta.dir, "../../../docs/deploy", name), "utf8");

type Service = { readonly words: readonly string[]; readonly variables: Record<string, string> };

function systemd(): Service {
  const unit = read("rusty-boat-backup.service");
  const wordsOf = (name: string) => new RegExp(`^${name}=(.*)`, "m").exec(unit)![1]!.split(" ");
  const variables = Object.fromEntries(wordsOf("Environment").map((word) => word.split("=")));
  return { words: wordsOf("ExecStart").slice(1), variables };
}

function compose(): Service {
  const { command, environment } = Bun.YAML.parse(read("compose-backup.yaml")).services.backup;
  return { words: command, variables: environment };
}

function kubernetes(): Service {
  const { args, env } = Bun.YAML.parse(read("kubernetes-backup.yaml")).spec.template.spec
    .containers[0];
  return {
    words: args,
    variables: Object.fromEntries(env.map(({ name, value }) => [name, value])),
  };
}

test.each([systemd, compose, kubernetes])(
  "the service %p follows changes, keeps a week of backups and serves metrics",
  async (service) => {
    const { words, variables } = service();
    const seen = [];
    const connect = async (flags) => {
      seen.push(flags);
      throw new Error("no connection is opened");
    };
    const output = { sink: { write: () => 0, flush: () => 0 }, isTerminal: false };
    await runCommandLine(rootCommand, {
      ...{ argv: words, environment: variables, isStdinTerminal: false },
      ...{ stdout: output, stderr: output, client: { connect } },
    });
    expect(seen).toMatchObject([{ follow: true, keep: 7 * 86_400_000, metrics: { port: 7099 } }]);
    expect(seen[0]["secret-file"]).toContain("secret");
  },
);

test.skipIf(lacksPosix()).each([
  ["With Compose", 1, "*--verify", /down|mv /],
  ["Restoring on Kubernetes", 0, "wait\\ job/rusty-boat-verify*", /statefulset|persistentvolume/],
  ["Restoring on Kubernetes", 0, "patch*", /delete.*(statefulset|persistentvolume)/],
])("the restore in %j (block %d) stops if `%s` fails", (section, block, failing, harm) => {
  const commandsIf = (pattern: string): string => {
    const stub = `{ echo "$*" >&2; echo volume; case "$*" in ${pattern}) return 1;; esac; }`;
    const recipe = blocksIn(`deploy/backup.md#${section}`)[block];
    return `${Bun.spawnSync(["sh", "-c", `docker() ${stub}; kubectl() ${stub}\n${recipe}`]).stderr}`;
  };
  expect(commandsIf("never")).toMatch(harm);
  expect(commandsIf(failing)).not.toMatch(harm);
});
