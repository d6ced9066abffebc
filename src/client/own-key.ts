/**
 * Adds details about the client's named key to failures. The nodes cannot supply these details. A
 * node identifies a child key only by the parent key's name, and a node with a different cluster
 * secret knows nothing about the key at all.
 */
import type { KeyInfo } from "../machine/access.ts";
import type { OwnDenial } from "./denial.ts";
import type { NodeReport, RequestResult } from "./request.ts";

export const ownDenial = (denial: OwnDenial, keyInfo: KeyInfo | undefined): OwnDenial =>
  keyInfo === undefined || keyInfo.child === null ? denial : { ...denial, isOfChild: true };

export const ownReports = (
  nodes: readonly NodeReport[],
  keyInfo: KeyInfo | undefined,
): readonly NodeReport[] =>
  nodes.map((node) =>
    keyInfo !== undefined && node.reachability.kind === "other-secret"
      ? { ...node, rejectedKey: { name: keyInfo.name, isChild: keyInfo.child !== null } }
      : node,
  );

export function ownFailure(
  result: Extract<RequestResult, { kind: "rejected" | "unknown" }>,
  keyInfo: KeyInfo | undefined,
): RequestResult {
  if (keyInfo === undefined) return result;
  const named = { ...result, nodes: ownReports(result.nodes, keyInfo) };
  if (named.kind === "unknown")
    return named.denial === undefined
      ? named
      : { ...named, denial: ownDenial(named.denial, keyInfo) };
  const { reason } = named;
  if (reason.kind !== "denied") return named;
  return { ...named, reason: { ...reason, denial: ownDenial(reason.denial, keyInfo) } };
}

/**
 * Returns the client's named key if a node rejected the key because it was issued under a different
 * cluster secret. Otherwise returns undefined.
 */
export const findRejectedKey = (nodes: readonly NodeReport[]): NodeReport["rejectedKey"] =>
  nodes.find(({ reachability }) => reachability.kind === "other-secret")?.rejectedKey;
