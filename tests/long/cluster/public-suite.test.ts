/** Runs the suite of public behavior (tests/public) against the built library and executable. */
import { expect, test } from "bun:test";
import { root } from "../../../scripts/shared/programs.ts";
import { setupNames } from "../../public/results.ts";
import { formatFailure, hasFailed, runSuite } from "../../support/differential/suite.ts";
import { lacksNamespaces } from "../../support/harness/hosts/namespaces.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";

/**
 * The gate runs one setup for each way of reaching a store. `npm test` covers `testCluster`, and the
 * members of `grown` are embedded nodes that talk over UDP.
 */
const setups = setupNames.filter((name) => isSoak || (name !== "testCluster" && name !== "grown"));

test.each(setups)("the public suite passes in the setup %s", async (setup) => {
  // Without namespaces, these setups use loopback, and the gate fails because of the notice.
  const isOnHosts = (setup === "udp" || setup === "websocket") && !lacksNamespaces();
  const results = await runSuite({ suite: root, build: null, setups: [setup], isOnHosts });
  expect(results.filter(hasFailed).map(formatFailure)).toEqual([]);
  expect(results.length).toBeGreaterThan(80);
});
