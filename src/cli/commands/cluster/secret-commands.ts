/**
 * `client-secret` derives keys from the secret of the cluster. `rotate-secret` replaces the secret while the cluster runs.
 *
 * The nodes follow their secret file. First it contains the new secret and the old one. When every node accepts the new
 * secret, the old one is removed. If the command is interrupted, the file and the nodes show how far it was.
 */
import { resolve } from "node:path";
import { formatAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError, type Suggestion } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import { queryCluster } from "../../../connection/node-client.ts";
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

export const clientSecretCommand = command({
  description: "Print a key for clients, derived from the secret of the cluster.",
  args: {
    role: {
      type: "enum",
      options: ["reader", "client", "operator"],
      default: "client",
      description: "What the key permits: reads; also writes; also changes of members and leader",
    },
    "secret-file": clusterSecretArg,
  },
  examples: {
    "(umask 077; rusty-boat cluster client-secret > client-secret)":
      "with this key, clients can read and write, but not vote",
    "(umask 077; rusty-boat cluster client-secret --role reader > reader-secret)":
      "with this key, clients can read and watch",
  },
  async run({ args, context }) {
    const secrets = readPeerSecrets(await secretFileOf(args));
    const lines = secrets
      .map(({ bytes }) => formatSecret(deriveSecret(bytes, args.role)))
      .join("\n");
    await context.output.print({ text: () => lines, json: () => ({ secret: lines }) });
  },
});

export const rotateSecretCommand = command({
  description: "Replace the secret of the cluster while it runs, or continue to do so.",
  args: {
    "keep-old": flag("Keep the old secret valid, until the command runs without this flag"),
    timeout: option("Maximum time to wait for the nodes", duration, { default: "60s" }),
    ...targetArgs,
  },
  examples: {
    "rusty-boat cluster rotate-secret": "a cluster on this machine",
    "rusty-boat cluster rotate-secret --secret-file s --nodes 10.0.0.1:7101 --timeout 1h":
      "the command says when to copy the file to the other machines",
  },
  async run({ args, context }) {
    const path = await secretFileOf(args);
    const rotation = { args, path, context, deadline: performance.now() + args.timeout };
    let [newest, old] = readPeerSecrets(path) as readonly [Secret, Secret?];
    if (old === undefined && !(await isOldSecretAccepted(args, newest))) {
      [newest, old] = [createSecret(), newest];
      writeSecrets(path, [newest, old]);
    }
    const id = idOf(newest);
    if (old !== undefined) {
      await waitForNodes(rotation, {
        goal: "to accept the new secret",
        isDone: (ids) => ids.includes(id),
        next: [{ purpose: "then continue", command: "cluster rotate-secret" }],
      });
      if (args["keep-old"] === true)
        return printOutcome(context, id, "all nodes accept the new secret and the old one");
      writeSecrets(path, [newest]);
    }
    await waitForNodes(rotation, {
      goal: "to reject the old secret",
      isDone: (ids) => ids.join() === id,
    });
    await printOutcome(context, id, "all nodes use the new secret; the old one is not valid");
  },
});

const printOutcome = (context: CommandContext, id: string, text: string): Promise<void> =>
  context.output.print({ text: () => text, json: () => ({ ok: true, secret: id, outcome: text }) });

export const secretFileOf = async (args: TargetFlags): Promise<string> =>
  (await resolveTarget(args)).secretFile ?? secretPath(resolve(args.data));

const idOf = (secret: Secret): string => keysOf(secret).of("peer").map(formatKeyId).join();

/** The command was interrupted after it had removed the old secret from the file. */
async function isOldSecretAccepted(args: TargetFlags, newest: Secret): Promise<boolean> {
  const { nodes } = await queryCluster(await resolveTarget(args), pollTiming.responseMs);
  const accepted = nodes.flatMap(({ status }) => status?.secrets ?? []);
  return accepted.includes(idOf(newest)) && accepted.some((id) => id !== idOf(newest));
}

const pollTiming = { responseMs: 2000, intervalMs: 200 } as const;

type Rotation = {
  readonly args: TargetFlags;
  readonly path: string;
  readonly context: CommandContext;
  readonly deadline: number;
};

type Step = {
  readonly goal: string;
  readonly isDone: (secretIds: readonly string[]) => boolean;
  /** What to do after the file was copied to all nodes. */
  readonly next?: readonly Suggestion[];
};

async function waitForNodes(
  { args, path, context, deadline }: Rotation,
  { goal, isDone, next = [] }: Step,
): Promise<void> {
  let reported = "";
  for (;;) {
    const target = await resolveTarget(args);
    const { nodes } = await queryCluster(target, pollTiming.responseMs);
    // The nodes of `cluster up` share the file. A member that was started in another way can have its own copy.
    const sharesFile = (id: NodeId | null): boolean =>
      target.isLocalCluster && target.nodes.some((node) => node.id === id);
    const others = nodes.filter(({ id, status, pid }) => {
      if (status !== null) return !isDone(status.secrets ?? []);
      // A stopped node reads the file when it starts.
      return pid !== null || !sharesFile(id);
    });
    if (others.length === 0) return;
    const names = others
      .map(({ id, address }) => (id === null ? formatAddress(address) : `node${id}`))
      .join(", ");
    const hint = `copy ${path} to the machines of these nodes`;
    if (performance.now() > deadline) throw incompleteError(`${names} ${goal}`, [hint, ...next]);
    const line = `waiting for ${names} ${goal}${others.every(({ id }) => sharesFile(id)) ? "" : `: ${hint}`}`;
    if (line !== reported) await context.messages.printLine(line);
    reported = line;
    await Bun.sleep(pollTiming.intervalMs);
  }
}

const incompleteError = (missing: string, suggestions: readonly Suggestion[]): OperatorError =>
  new OperatorError({
    code: "rotation-incomplete",
    message: "the secret is not replaced on all nodes yet",
    reason: `waited for ${missing}`,
    suggestions,
    exitCode: exitCodes.negative,
    effect: "the cluster runs, and nothing is lost if you continue later",
  });
