/**
 * `client-secret` derives client keys from the cluster secret. `rotate-secret` replaces that secret
 * while the cluster is running.
 *
 * Nodes reload the secret file whenever the file changes. `rotate-secret` first writes both the new
 * and the old secret to the file. Once every node accepts the new secret, the command removes the
 * old secret. If the command is interrupted, the next run inspects the file and the nodes to decide
 * where to resume.
 */

import { resolve } from "node:path";
import { formatAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError, type Suggestion } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import { pluralize } from "../../../base/plural.ts";
import { otherSecretText } from "../../../client/request.ts";
import { readPrincipals } from "../../../connection/named-keys.ts";
import {
  hasResponse,
  isSilent,
  queryCluster,
  queryPatiently,
} from "../../../connection/node-client.ts";
import type { ClusterStatus } from "../../../diagnostics/reports/cluster-status.ts";
import { isPipedInput } from "../../../platform/input-file.ts";
import {
  createSecret,
  deriveSecret,
  readPeerSecrets,
  secretPath,
  writeSecrets,
} from "../../../platform/secret-file.ts";
import { formatSecret } from "../../../platform/secret-text.ts";
import { formatKeyId, keysOf, type Secret } from "../../../protocol/encryption.ts";
import { duration, flag, option } from "../../args/flag-values.ts";
import {
  clusterSecretArg,
  resolveTarget,
  type TargetFlags,
  targetArgs,
} from "../../args/target.ts";
import { type CommandContext, command } from "../../command.ts";
import { canAsk, confirm } from "../../confirm.ts";
import { withClusterFlags } from "../../output/format-error.ts";
import { type CommandChanges, withChanges } from "../client/command-changes.ts";
import { withConnection } from "../client/context.ts";
import { execute } from "../client/run-operation.ts";
import { type CommandTimeout, startTimeout } from "./command-timeout.ts";

export const clientSecretCommand = command({
  description: "Print a key for clients, derived from the cluster secret.",
  args: {
    role: {
      type: "enum",
      options: ["reader", "client", "operator"],
      default: "client",
      description:
        "What the key allows: reads (reader), also writes (client), or also membership and leader changes (operator)",
    },
    "secret-file": clusterSecretArg,
  },
  examples: {
    "(umask 077; rusty-boat cluster client-secret > client-secret)":
      "with this key, clients can read and write, but not vote",
    "(umask 077; rusty-boat cluster client-secret --role reader > reader-secret)":
      "with this key, clients can read and watch",
  },
  refusedVariables: ["role"],
  async run({ args, context }) {
    const secrets = readPeerSecrets(await secretFileOf(args));
    const lines = secrets
      .map(({ bytes }) => formatSecret(deriveSecret(bytes, args.role)))
      .join("\n");
    await context.output.print({ text: () => lines, json: () => ({ secret: lines }) });
  },
});

export const rotateSecretCommand = command({
  description: "Rotate the secret of a running cluster, or resume an unfinished rotation.",
  args: {
    "keep-old": flag("Keep the old secret valid until the command is run without this flag"),
    yes: flag(
      "Do not ask for confirmation before named keys derived from the old secret become invalid",
    ),
    timeout: option("Maximum time to wait for the nodes", duration, { default: "60s" }),
    ...targetArgs,
  },
  examples: {
    "rusty-boat cluster rotate-secret": "a cluster on this machine",
    "rusty-boat cluster rotate-secret --secret-file s --nodes 10.0.0.1:7101 --timeout 1h":
      "the command tells you when to copy the file to the other machines",
  },
  refusedVariables: ["keep-old"],
  run: ({ args, context }) =>
    withChanges(async (changes) => {
      const path = await secretFileOf(args);
      const timeout = startTimeout({ args, context }, pollTiming.firstAttemptMs);
      const rotation = { args, path, context, changes, ...timeout };
      let [newest, old] = readPeerSecrets(path) as readonly [Secret, Secret?];
      if (isPipedInput(path)) throw pipedSecretError(path);
      const removesOld = args["keep-old"] !== true;
      const needsConsent = removesOld && args.yes !== true;
      if (old === undefined && !(await isOldSecretAccepted(rotation, newest))) {
        if (needsConsent && !canAsk(context)) {
          const keys = await findKeysOfOldSecret(rotation, null);
          if (keys?.length !== 0) throw notConfirmedError(keys);
        }
        [newest, old] = [createSecret(), newest];
        writeSecrets(path, [newest, old]);
        changes.recordStep(
          `${path} has both the new and the old secret; you can safely continue later`,
        );
      }
      const id = idOf(newest);
      if (old !== undefined)
        await waitForNodes(rotation, {
          goal: "to accept the new secret",
          isDone: (ids) => ids.includes(id),
          next: [
            {
              purpose: "then continue",
              command: "cluster rotate-secret",
              options: args["keep-old"] === true ? { "keep-old": true } : {},
            },
          ],
        });
      const keys = await findKeysOfOldSecret(rotation, id);
      const printOutcome = (outcome: string): Promise<void> =>
        context.output.print({
          text: () => outcome,
          json: () => ({ ok: true, secret: id, outcome, keysToReissue: keys }),
        });
      const isAtRisk = keys?.length !== 0;
      if (isAtRisk && needsConsent && old !== undefined && !canAsk(context))
        throw notConfirmedError(keys);
      if (isAtRisk)
        await context.messages.printLine(withClusterFlags(describeInvalidatedKeys(keys), args));
      if (old !== undefined) {
        if (!removesOld) return printOutcome("all nodes accept both the new and the old secret");
        if (isAtRisk && needsConsent) {
          const askedAt = performance.now();
          if (!(await confirm("Remove the old secret now?"))) throw keptError();
          rotation.patience.extendBy(performance.now() - askedAt);
          if (keys !== null) await checkNoOtherKeys(rotation, { newId: id, shown: keys });
        }
        writeSecrets(path, [newest]);
        changes.recordStep(`${path} has only the new secret; you can safely continue later`);
      }
      await waitForNodes(rotation, {
        goal: "to reject the old secret",
        isDone: (ids) => ids.join() === id,
      });
      await printOutcome("all nodes use the new secret; the old one is no longer valid");
      await context.messages.printLine(
        "applications that use a key from `cluster client-secret` need a new key derived from the new secret",
      );
    }),
});

const pipedSecretError = (path: string): OperatorError =>
  new OperatorError({
    code: "secret-unwritable",
    message: `cannot write the new secret to ${path}`,
    reason: "it is a pipe or a file descriptor, and this command replaces a regular file",
    suggestions: [
      "save the secret in a file that only you can read, and pass it: --secret-file FILE",
    ],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });

/**
 * The timeout for listing the named keys, as a multiple of the timeout for one status query.
 * Listing the keys is allowed more time because it takes more round trips.
 */
const listAttempts = 2.5;

async function queryAnyNode({ args, patience, silenceMs }: Rotation): Promise<ClusterStatus> {
  return queryPatiently(await resolveTarget(args), patience.limitedTo(silenceMs), hasResponse);
}

/**
 * Returns the names of the unexpired named keys that still depend on an old cluster secret. Returns
 * null if the cluster does not respond. `newId` is null if the new secret does not exist yet.
 */
async function findKeysOfOldSecret(
  rotation: Rotation,
  newId: string | null,
): Promise<readonly string[] | null> {
  const { args, context, patience, changes } = rotation;
  const { nodes } = await queryAnyNode(rotation);
  if (nodes.every(({ status }) => status === null)) return null;
  const secrets = nodes.flatMap(({ status }) => status?.secrets ?? []);
  const { attemptMs, remainingMs } = patience;
  const timeout = Math.max(attemptMs, Math.min(listAttempts * attemptMs, remainingMs));
  try {
    const principals = await withConnection(
      { context, args: { ...args, timeout } },
      (scope) =>
        readPrincipals(
          async (operation) =>
            (await execute(scope, { name: "the list of named keys", operation })).reply,
        ),
      changes,
    );
    return principals.flatMap(({ name, key }) => {
      if (key === null || (key.expiresAt ?? Number.POSITIVE_INFINITY) <= Date.now()) return [];
      const id = formatKeyId({ id: key.secret });
      return id !== newId && secrets.includes(id) ? [name] : [];
    });
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    return null;
  }
}

/**
 * Throws if removing the old secret would invalidate a named key that the question did not list. The
 * secret is in a file, so the store cannot decide this.
 */
async function checkNoOtherKeys(
  rotation: Rotation,
  { newId, shown }: { readonly newId: string | null; readonly shown: readonly string[] },
): Promise<void> {
  const others = (await findKeysOfOldSecret(rotation, newId))?.filter(
    (key) => !shown.includes(key),
  );
  if (others?.length === 0) return;
  throw new OperatorError({
    ...keptError().details,
    reason:
      others === undefined
        ? "the named keys could not be listed again after the question"
        : `it would also invalidate named keys that the question did not list: ${others.join(", ")}`,
  });
}

const describeRemoval = (names: readonly string[] | null): string =>
  names === null
    ? "removing the old secret invalidates named keys, and the cluster did not report which ones it has"
    : `removing the old secret invalidates ${pluralize(names.length, "named key")}: ${names.join(", ")}`;

const reissueAdvice =
  "reissue each key and give it to its application: `rusty-boat cluster key reissue NAME`";

const describeInvalidatedKeys = (names: readonly string[] | null): string =>
  `warning: ${describeRemoval(names)}\n  ${reissueAdvice}`;

const notConfirmedError = (names: readonly string[] | null): OperatorError =>
  new OperatorError({
    code: "not-confirmed",
    message: describeRemoval(names),
    reason: "there is no terminal to ask for confirmation",
    suggestions: [
      {
        purpose: "add the new secret",
        command: "cluster rotate-secret",
        options: { "keep-old": true },
      },
      reissueAdvice,
      "then run the command again; to let the keys become invalid instead, add --yes",
    ],
    exitCode: exitCodes.negative,
    effect: "the old secret is still valid",
  });

const otherSecretError = (path: string): OperatorError =>
  new OperatorError({
    code: "wrong-secret",
    message: `cannot rotate the secret in ${path}`,
    reason: "the nodes have another secret, so this file may belong to another cluster",
    suggestions: ["pass this cluster's secret: --secret-file FILE"],
    exitCode: exitCodes.unreachable,
    effect: "nothing was changed",
  });

const keptError = (): OperatorError =>
  new OperatorError({
    code: "rotation-incomplete",
    message: "the old secret is still valid",
    reason: "its removal was not confirmed",
    suggestions: [
      { purpose: "once all applications have new keys", command: "cluster rotate-secret" },
    ],
    exitCode: exitCodes.negative,
    effect: "all nodes accept both the new and the old secret",
  });

/**
 * Returns the path of the secret file. This works even if the data folder does not contain a
 * cluster.
 */
export const secretFileOf = async (args: TargetFlags): Promise<string> =>
  (await resolveTarget({ ...args, dataSource: null })).secretFile ?? secretPath(resolve(args.data));

const idOf = (secret: Secret): string => keysOf(secret).of("peer").map(formatKeyId).join();

/**
 * Returns whether the nodes still accept an older secret in addition to the newest secret. The
 * nodes can be in that state if an earlier `rotate-secret` was interrupted after removing the old
 * secret from the secret file. Throws if the nodes reject the file's secret.
 */
async function isOldSecretAccepted(rotation: Rotation, newest: Secret): Promise<boolean> {
  const { nodes } = await queryAnyNode(rotation);
  const accepted = nodes.flatMap(({ status }) => status?.secrets ?? []);
  if (accepted.length === 0 && nodes.some(({ error }) => error?.includes(otherSecretText)))
    throw otherSecretError(rotation.path);
  return accepted.includes(idOf(newest)) && accepted.some((id) => id !== idOf(newest));
}

const pollTiming = { firstAttemptMs: 2000, intervalMs: 200 } as const;

type Rotation = CommandTimeout & {
  readonly args: TargetFlags;
  readonly path: string;
  readonly context: CommandContext;
  readonly changes: CommandChanges;
};

type Step = {
  readonly goal: string;
  readonly isDone: (secretIds: readonly string[]) => boolean;
  /** Suggestions for what to do once the secret file has been copied to all nodes. */
  readonly next?: readonly Suggestion[];
};

async function waitForNodes(
  { args, path, context, patience }: Rotation,
  { goal, isDone, next = [] }: Step,
): Promise<void> {
  let reported = "";
  for (;;) {
    const target = await resolveTarget(args);
    const { nodes } = await queryCluster(target, patience.attemptMs);
    // Nodes started by `cluster up` share one secret file. A member that was started some other way
    // may have its own copy.
    const sharesFile = (id: NodeId | null): boolean =>
      target.isLocalCluster && target.nodes.some((node) => node.id === id);
    const others = nodes.filter(({ id, status, pid }) => {
      if (status !== null) return !isDone(status.secrets ?? []);
      // A stopped node that uses the shared secret file will read the file when it starts, so there
      // is no need to wait for that node.
      return pid !== null || !sharesFile(id);
    });
    if (others.length === 0) return;
    const names = others
      .map(({ id, address }) => (id === null ? formatAddress(address) : `node${id}`))
      .join(", ");
    const hint = `copy ${path} to these nodes' machines`;
    if (others.some(isSilent)) patience.onSilence();
    if (patience.isOver) throw incompleteError(`${names} ${goal}`, [hint, ...next]);
    const line = `waiting for ${names} ${goal}${others.every(({ id }) => sharesFile(id)) ? "" : `: ${hint}`}`;
    if (line !== reported) await context.messages.printLine(line);
    reported = line;
    await Bun.sleep(pollTiming.intervalMs);
  }
}

const incompleteError = (missing: string, suggestions: readonly Suggestion[]): OperatorError =>
  new OperatorError({
    code: "rotation-incomplete",
    message: "the secret has not been replaced on all nodes yet",
    reason: `waited for ${missing}`,
    suggestions,
    exitCode: exitCodes.negative,
    effect: "the cluster is running, and you can safely continue later",
  });
