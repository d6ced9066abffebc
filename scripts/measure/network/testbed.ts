/**
 * The setup shared by the cases of `bun run measure network`: four linked hosts, with a cluster on
 * the first three.
 */
import type { Conditions, LinkedNetwork } from "../../shared/hosts.ts";
import type { Row } from "../footprint/row.ts";
import type { BoatCluster } from "../systems.ts";

export type Testbed = {
  readonly network: LinkedNetwork;
  readonly cluster: BoatCluster;
};

/** Cases that share one testbed. `prepare` runs once and returns a function that runs one case. */
export type Group<Case extends { readonly name: string }> = {
  readonly cases: readonly Case[];
  readonly nodeFlags?: readonly string[];
  /**
   * The link conditions at node startup and before each case. By default, the link is unimpaired.
   */
  readonly initialConditions?: Conditions;
  readonly prepare: (testbed: Testbed) => Promise<(one: Case) => Promise<readonly Row[]>>;
};

export const formatLink = ({ roundTripMs, lossPercent }: Conditions): string =>
  `${roundTripMs} ms${lossPercent === undefined ? "" : `, ${lossPercent} % loss`}`;

export async function bytesSent(network: LinkedNetwork): Promise<number> {
  return (await network.traffic()).reduce((sum, { sent }) => sum + sent, 0);
}

/** Waits up to 10 s until the hosts are sending little more than heartbeats. */
export async function waitUntilQuiet(network: LinkedNetwork): Promise<void> {
  const quiet = { intervalMs: 250, bytesMax: 32 << 10, intervalsMax: 40 };
  for (let interval = 0; interval < quiet.intervalsMax; interval++) {
    const before = await bytesSent(network);
    await Bun.sleep(quiet.intervalMs);
    if ((await bytesSent(network)) - before <= quiet.bytesMax) return;
  }
}
