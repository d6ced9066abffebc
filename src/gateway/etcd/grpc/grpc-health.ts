/**
 * The gRPC health service: https://github.com/grpc/grpc/blob/master/doc/health-checking.md.
 *
 * As in etcd, the only known service name is "". Its status is SERVING even if the cluster has no
 * quorum.
 */
import { EtcdError } from "../errors.ts";
import type { MemberView } from "../members.ts";
import type { ResponseWriter } from "../watches/watches.ts";
import { enumeration, field, type MessageOf, message, repeated, text } from "./protobuf.ts";

export const healthRequest = message({ service: field(1, text) });
export const healthResponse = message({
  status: field(1, enumeration("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")),
});
type HealthResponse = MessageOf<typeof healthResponse>;
/** The response to List. Protobuf encodes the `statuses` map as repeated key-value pairs. */
export const healthListResponse = message({
  statuses: repeated(1, message({ key: field(1, text), value: field(2, healthResponse) })),
});

const responseFor = (isAlive: boolean): HealthResponse => ({
  status: isAlive ? "SERVING" : "NOT_SERVING",
});

export async function checkService(view: MemberView, service: string): Promise<HealthResponse> {
  if (service !== "") throw new EtcdError("notFound", "unknown service");
  return responseFor(await view.isAlive());
}

/** Sends the current status and then every status change, until `signal` is aborted. */
export async function watchService(
  view: MemberView,
  service: string,
  writer: ResponseWriter<HealthResponse>,
  signal: AbortSignal,
): Promise<void> {
  if (service !== "") return writer.send({ status: "SERVICE_UNKNOWN" });
  let sent: boolean | null = null;
  for (let isAlive = await view.isAlive(); !signal.aborted; isAlive = await view.isAliveLater()) {
    if (isAlive !== sent) await writer.send(responseFor(isAlive));
    sent = isAlive;
  }
}
