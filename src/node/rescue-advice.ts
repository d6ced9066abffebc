/** Tells the operator about saved stores (rescue.ts), and how to recover them. */
import { existsSync, readdirSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { formatAdvice, type SuggestedCommand } from "../base/command-line.ts";
import { OperatorError, type Suggestion } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { findRescues, parseRescueFolderName, type Rescue } from "./rescue-folders.ts";

/** Returns the command that compares the saved copies, and prints how to recover from the best. */
export const comparisonOfRescues = (folder: string) =>
  ({
    command: "cluster recover",
    args: [],
    options: { "dry-run": true, data: folder },
  }) satisfies SuggestedCommand;

/** Returns a folder for `cluster recover --out` that an earlier recovery has not filled. */
export function freeRecoveryFolder(): string {
  const isFree = (name: string): boolean => {
    try {
      return readdirSync(name).length === 0;
    } catch {
      return !existsSync(name);
    }
  };
  let name = "recovered";
  for (let number = 2; !isFree(name); number++) name = `recovered-${number}`;
  return name;
}

/** Returns the ways to get back the store that a node has saved in `folder`. */
export function recoverySuggestions(
  folder: string,
  { node, isAlone }: { readonly node: NodeId; readonly isAlone: boolean },
): readonly Suggestion[] {
  if (isAlone) {
    const options = { from: `${node}`, out: freeRecoveryFolder(), data: folder };
    return [{ purpose: "recover the store", command: "cluster recover", options }];
  }
  const purpose = `if a majority has stopped, stop the other nodes, gather every node's files in ${folder} (from its newest rescued subfolder, if it has just saved its store), and run`;
  return [{ ...comparisonOfRescues(folder), purpose }, replaceSuggestion(node)];
}

export const replaceSuggestion = (node: NodeId): Suggestion => ({
  purpose: "if a majority is still running, replace the node",
  command: `cluster replace ${node}`,
});

export const formatSavedAt = ({ savedAtMs }: Rescue): string =>
  new Date(savedAtMs).toISOString().replace(/\.\d+/, "");

export const renamedStoreNote = " (its files named *.damaged-N hold an earlier store)";

/** The recoverable rescues in one subfolder. */
type SavedStore = { readonly folder: string; readonly rescues: readonly Rescue[] };

/** Returns the stores that `cluster recover` can read, newest first. */
function savedStores(dataFolder: string): readonly SavedStore[] {
  const all = findRescues(dataFolder).filter(({ journal }) => journal !== null);
  return [...new Set(all.map(({ folder }) => folder))].map((folder) => ({
    folder,
    rescues: all.filter((rescue) => rescue.folder === folder),
  }));
}

function formatNotice({ folder, rescues }: SavedStore, description = "a store"): string {
  const renamed = rescues.some(({ hasRenamedStore }) => hasRenamedStore) ? renamedStoreNote : "";
  return formatAdvice([
    `${folder} holds ${description} that a node saved at ${formatSavedAt(rescues[0]!)} when it lost a file${renamed}; if the cluster does not start or data is missing, run `,
    comparisonOfRescues(folder),
  ]);
}

/** Returns a sentence for each saved store in a data folder, newest first. */
export const rescueNotices = (dataFolder: string): readonly string[] =>
  savedStores(dataFolder).map((store) => formatNotice(store));

/**
 * If `folder` is the subfolder of a rescue, returns a sentence for each other store beside it, which
 * says whether that store is newer or older.
 */
export function siblingNotices(folder: string): readonly string[] {
  const path = resolve(folder);
  const number = parseRescueFolderName(basename(path));
  if (number === null) return [];
  return savedStores(dirname(path))
    .filter((store) => store.folder !== path)
    .map((store) => {
      const isNewer = parseRescueFolderName(basename(store.folder))! > number;
      return formatNotice(store, isNewer ? "a newer store" : "an older store");
    });
}

type StoreJson = { readonly folder: string; readonly nodes: readonly NodeId[] };

/** Describes the newest saved store for `--json`, along with any earlier ones. */
export function rescueJson(
  dataFolder: string,
): (StoreJson & { readonly earlier?: readonly StoreJson[] }) | undefined {
  const [newest, ...earlier] = savedStores(dataFolder).map(({ folder, rescues }) => ({
    folder,
    nodes: rescues.map(({ node }) => node),
  }));
  return newest && { ...newest, ...(earlier.length > 0 && { earlier }) };
}

/**
 * Puts the saved stores in a data folder before an error's other suggestions. If `node` is given,
 * only the stores that this node has saved count.
 */
export function withRescueAdvice(error: unknown, dataFolder: string, node?: NodeId): unknown {
  if (!(error instanceof OperatorError)) return error;
  const recoveries = savedStores(dataFolder).flatMap(({ folder, rescues }) => {
    const rescue = rescues.find((one) => node === undefined || one.node === node);
    if (rescue === undefined) return [];
    const purpose = `a node saved its store at ${formatSavedAt(rescue)} when it lost a file; if the cluster has been down since then, recover it`;
    return { ...comparisonOfRescues(folder), purpose };
  });
  if (recoveries.length === 0) return error;
  const { details } = error;
  return new OperatorError({ ...details, suggestions: [...recoveries, ...details.suggestions] });
}
