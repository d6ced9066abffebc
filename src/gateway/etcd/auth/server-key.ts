/**
 * Checks that the gateway's own key has enough permissions to serve etcd clients. While
 * authentication is enabled, the gateway needs an operator key to act on behalf of etcd users.
 */
import { addMs } from "../../../base/ids.ts";
import { explainDenial } from "../../../client/denial.ts";
import type { Client, ClientTarget } from "../../../connection/client.ts";
import { listAllKeys } from "../../../operations/command.ts";
import { anonymousCaller } from "../../../operations/rights.ts";
import { noKeys } from "../store.ts";

type KeyHolder = { readonly client: Client; readonly target: ClientTarget };

const requestMs = 2000;

const needsOperatorKey =
  "authentication is enabled, and the key of this server cannot act for users, so it refuses all of them: restart it with an operator key (`rusty-boat cluster client-secret --role operator --secret-file FILE`)";

/**
 * Returns a message if the gateway's key causes all client requests to be rejected. Returns null if
 * the key is fine or the cluster does not respond.
 */
export async function findKeyProblem({ client, target }: KeyHolder): Promise<string | null> {
  if (target.keys.of("operator").length > 0) return null;
  const result = await client.request({
    operation: { ...listAllKeys, ...noKeys },
    consistency: "linearizable",
    retryOf: null,
    deadline: addMs(client.now, requestMs),
    onBehalfOf: anonymousCaller,
  });
  if (result.kind !== "rejected") return null;
  const { reason } = result;
  if (reason.kind === "refused")
    return reason.refusal === "not-permitted" ? needsOperatorKey : null;
  if (reason.kind !== "denied") return null;
  return reason.denial.kind === "role" ? needsOperatorKey : explainDenial(reason.denial);
}

const checkMs = 5000;

/**
 * Checks the key immediately and then periodically, and calls `warn` once for each new problem.
 * Returns a function that stops the checks.
 */
export function watchServerKey(services: KeyHolder, warn: (problem: string) => void): () => void {
  let last: string | null = null;
  const check = async (): Promise<void> => {
    const problem = await findKeyProblem(services);
    if (problem !== null && problem !== last) warn(problem);
    last = problem;
  };
  void check();
  const timer = setInterval(check, checkMs);
  return () => clearInterval(timer);
}
