/**
 * The backup's own connection to the embedded node and its cluster. The application's connection
 * closes before the backup has finished, so the backup cannot share that connection.
 */
import type { DestinationOptions } from "../../backup/destination.ts";
import type { Address } from "../../base/address.ts";
import { must } from "../../base/assert.ts";
import { addMs } from "../../base/ids.ts";
import type { ReadConsistency } from "../../client/request.ts";
import { type NodeStatus, parseNodeStatus } from "../../client/status/node-status.ts";
import { Client } from "../../connection/client.ts";
import { Connection } from "../../connection/connection.ts";
import { type EmbeddedNode, targetOfEmbedded } from "../../library/embedded-node.ts";

const statusMs = 1000;

export class OwnNode {
  readonly client: Client;
  readonly #address: Address;
  /** False if another process that shares the folder is responsible for the same backup. */
  readonly makesBackup: () => boolean;

  private constructor(client: Client, address: Address, { makesBackup }: EmbeddedNode) {
    this.makesBackup = makesBackup;
    this.client = client;
    this.#address = address;
  }

  static async connect(node: EmbeddedNode): Promise<OwnNode> {
    const target = await targetOfEmbedded(node);
    const own = target.nodes.find(({ id }) => id === node.nodes[0]?.id);
    return new OwnNode(
      await Client.open(target),
      must(own, "the node has an address").address,
      node,
    );
  }

  /**
   * Returns the options that the backup and restore code needs to access the store. Once `signal`
   * is aborted, operations that use these options throw the signal's reason.
   */
  access(signal: AbortSignal, consistency: ReadConsistency = "linearizable"): DestinationOptions {
    const { client } = this;
    const connection = new Connection({
      get now() {
        return client.now;
      },
      submit: (request, onResult) => client.submit({ ...request, consistency }, onResult),
    });
    const throwIfAborted = (): void => signal.throwIfAborted();
    return { connection, nodes: client, throwIfAborted };
  }

  /** Returns whether this instance is the first choice for backups and restores. */
  isInCharge(status: NodeStatus | null): boolean {
    return status?.role === "leader" && this.makesBackup();
  }

  /** Returns the embedded node's status, or null if it does not respond. */
  status(timeoutMs = statusMs): Promise<NodeStatus | null> {
    return this.statusAt(this.#address, timeoutMs);
  }

  async statusAt(address: Address, timeoutMs: number): Promise<NodeStatus | null> {
    const deadline = addMs(this.client.now, timeoutMs);
    const query = { kind: "status" } as const;
    const result = await this.client.submitToNode({ address, deadline, query });
    const response = result.kind === "node-response" ? result.response : null;
    return response?.kind === "status" ? parseNodeStatus(response.text) : null;
  }
}
