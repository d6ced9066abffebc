/** What the cases of `bun run measure network` share: four linked hosts, and a cluster on the first three. */
import type { Conditions, LinkedNetwork } from "../../shared/hosts.ts";
import type { Row } from "../footprint/row.ts";
import type { BoatCluster } from "../systems.ts";

export type Testbed = {
  readonly network: LinkedNetwork;
  readonly cluster: BoatCluster;
};

/** Cases on one testbed. `prepare` runs once, and returns the function that runs a case. */
export type Group<Case extends { readonly name: string }> = {
  readonly cases: readonly Case[];
  readonly nodeFlags?: readonly string[];
  /** From the start of the nodes, and before each case. Default: none. */
  readonly initialConditions?: Conditions;
  readonly prepare: (testbed: Testbed) => Promise<(one: Case) => Promise<readonly Row[]>>;
};

export const formatLink = ({ roundTripMs, lossPercent }: Conditions): string =>
  `${roundTripMs} ms${lossPercent === undefined ? "" : `, ${lossPercent} % loss`}`;

export async function bytesSent(network: LinkedNetwork): Promise<number> {
  return (await network.traffic()).reduce((sum, { sent }) => sum + sent, 0);
}

/** Waits until the hosts send little more than heartbeats, or for 10 s. */
export async function waitUntilQuiet(network: LinkedNetwork): Promise<void> {
  const quiet = { intervalMs: 250, bytesMax: 32 << 10, intervalsMax: 40 };
  for (let interval = 0; interval < quiet.intervalsMax; interval++) {
    const before = await bytesSent(network);
    await Bun.sleep(quiet.intervalMs);
    if ((await bytesSent(network)) - before <= quiet.bytesMax) return;
  }
}
