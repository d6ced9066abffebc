/** `rusty-boat/embedded`: a node inside the application, in a worker thread (docs/embedded.md). */
import { toBoatError } from "./embedded/errors.ts";
import { describeFailure } from "./embedded/failure.ts";
import { NodeThread } from "./embedded/node-thread.ts";
import { type OpenOptions, toSettings } from "./embedded/options.ts";
import { Boat } from "./index.ts";

export type { LogEntry, OpenOptions } from "./embedded/options.ts";

/**
 * Starts a node on a folder, and returns a client like that of `connect`. The node runs until the client is disposed of or closed. As
 * `connect`, it does not wait for the other nodes, except to join them.
 *
 *     await using boat = await open({ data: "./state" });
 *     await boat.put("config/color", "blue");
 */
export async function open(options: OpenOptions): Promise<Boat> {
  const settings = toSettings(options, "open");
  const { thread, result } = await NodeThread.start({ call: "open", settings }, options);
  const openSocket = result.hasPort ? null : thread.network.openSocket;
  const node = { ...result, openSocket, failed: thread.failed, stop: () => thread.stop() };
  try {
    return await Boat.openEmbedded(node, options.timeoutMs);
  } catch (error) {
    await thread.stop();
    throw toBoatError(describeFailure(error), settings.data);
  }
}

/**
 * Lets `open` use a folder that was copied or moved to another disk while its node was stopped. Call it once, and never for a
 * backup of a member of a cluster: that node would forget its votes. Returns false if the files are no copy.
 */
export async function acceptCopiedData(
  options: Pick<OpenOptions, "data" | "id">,
): Promise<boolean> {
  const call = "acceptCopiedData";
  Boat.checkFields(options, ["data", "id"], call, "the options");
  const settings = toSettings(options, call);
  const { thread, result } = await NodeThread.start({ call, settings }, {});
  await thread.stop();
  return result;
}
