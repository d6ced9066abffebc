/** The HTTP server as a child process. */
import { expect, test } from "bun:test";
import { GatewayProcess } from "../../../src/gateway/gateway-process.ts";

test("a process that cannot be started is reported, and its parent continues", async () => {
  const reasons: string[] = [];
  const gateway = new GatewayProcess({
    command: "gateway",
    ...{ flags: [], logPath: "/nonexistent/gateway.txt" },
    onListening: () => undefined,
    onFailed: (reason) => reasons.push(reason),
  });
  await gateway.stop();
  expect(reasons).toEqual([expect.stringContaining("ENOENT")]);
});
