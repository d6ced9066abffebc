/**
 * "Did you mean" suggestions for an unknown command. The user may have made a typo, picked the
 * wrong command group, or typed the name that another tool uses for the same command.
 */

import { shellQuote } from "../../base/command-line.ts";
import type { CommandLoaders, NamedCommand } from "../command.ts";
import { closestMatch } from "./usage-errors.ts";

/** Command names that are interchangeable. */
const spellings = new Map([
  ["ls", "list"],
  ["list", "ls"],
]);

/** Returns the name of the subcommand that `word` refers to, or null if there is none. */
export const findSubcommand = (word: string, commands: CommandLoaders): string | null =>
  [word, spellings.get(word) ?? word].find((name) => Object.hasOwn(commands, name)) ?? null;

/**
 * Maps each of our commands to its names in Redis, etcd, Consul and shells. If a user types one of
 * those names, the CLI suggests our command but does not run it.
 */
const otherWords: Readonly<Record<string, string>> = {
  put: "set setex setnx write add create insert update store",
  expire: "pexpire expireat touch",
  mput: "mset",
  get: "read cat show fetch mget exists ttl",
  del: "delete rm remove unlink",
  ls: "list keys scan dir range",
  list: "ls keys show",
  incr: "increment inc incrby decr",
  txn: "transaction transact multi",
  watch: "subscribe monitor",
  export: "dump",
  import: "load",
  queue: "job jobs",
  prompt: "repl shell",
  up: "start run init create",
  down: "shutdown",
  resume: "unpause continue",
  status: "info health leader master member members nodes ps",
  doctor: "check diagnose",
  add: "join",
  remove: "delete del rm leave",
  transfer: "move-leader",
  backup: "save",
  key: "keys user users auth token",
  gateway: "http console ui",
  node: "server serve agent",
  create: "add new",
  grant: "create add new",
  revoke: "delete del rm remove",
  "keep-alive": "renew",
  cancel: "delete del rm remove",
};

const snapshotUsages = [
  "rusty-boat cluster backup",
  "print a running node's state as an s-expression: rusty-boat cluster show 1",
  "print the stored keys as an s-expression: rusty-boat inspect data/node1.log --at last",
];

const suggestionsMax = 3;

/**
 * Returns the command lines that the user may have meant, most likely first. `typed` is the unknown
 * word, `others` are the user's flags and arguments, and `group` is the command group in which the
 * word was looked up.
 */
export async function suggestCommands(
  { typed, others }: { readonly typed: string; readonly others: readonly string[] },
  group: NamedCommand,
  root: NamedCommand,
): Promise<readonly string[]> {
  const word = typed.toLowerCase();
  // In a nested group, only the group's own commands are considered. For example, a user who types
  // `client queue foo` wants a queue command, so suggesting a node command would not help.
  const isNested = group.name.split(" ").length > root.name.split(" ").length + 1;
  // The arguments of etcdctl's `snapshot save FILE` fit none of our commands.
  if (word === "snapshot" && !isNested) return snapshotUsages;
  const all = await listCommands(isNested ? group : root);
  const own = all.filter(({ parent }) => parent === group.name);
  const exact = (some: readonly Listed[]) => some.filter(({ name }) => name === word);
  const translated = (some: readonly Listed[]) =>
    some.filter(({ name }) => otherWords[name]?.split(" ").includes(word));
  const misspelled = (some: readonly Listed[]) => {
    const closest = closestMatch(
      word,
      some.map(({ name }) => name),
    );
    return some.filter(({ name }) => name === closest && word !== `un${name}`);
  };
  const candidates = [
    ...[exact(own), translated(own)],
    // Less deeply nested commands are tried first. For example, a user who types just `list` is
    // unlikely to mean `cluster key list`.
    ...[2, 3].flatMap((depthMax) => {
      const near = all.filter(({ depth }) => depth <= depthMax);
      return [exact(near), translated(near)];
    }),
    ...[misspelled(own), misspelled(all)],
  ];
  const best = candidates.find(({ length }) => length > 0) ?? [];
  return best
    .slice(0, suggestionsMax)
    .map(({ parent, name }) => [parent, name, ...others.map(shellQuote)].join(" "));
}

type Listed = { readonly parent: string; readonly name: string; readonly depth: number };

async function listCommands(
  { name: parent, commands }: Pick<NamedCommand, "name" | "commands">,
  depth = 1,
): Promise<readonly Listed[]> {
  const all: Listed[] = [];
  for (const [name, load] of Object.entries(commands ?? {})) {
    const below = await listCommands({ ...(await load()), name: `${parent} ${name}` }, depth + 1);
    all.push({ parent, name, depth }, ...below);
  }
  return all;
}
