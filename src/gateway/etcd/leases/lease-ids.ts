/**
 * Converts between the store's lease IDs and etcd lease IDs. An etcd lease ID is a signed 64-bit
 * integer that the client may choose (operations/lease-tags.ts).
 */
import protobuf from "protobufjs/light.js";
import { isUint48 } from "../../../base/ids.ts";
import { joinLeaseId, splitLeaseId, type TaggedLease } from "../../../operations/lease-tags.ts";
import { DecodeError, type FieldType, int64 } from "../grpc/protobuf.ts";

/**
 * An etcd lease ID. IDs from 0 to 2^48 - 1 are always numbers and all others are bigints, so IDs
 * can be compared with `===`.
 */
export type EtcdLeaseId = number | bigint;

export const toStoreLease = (id: EtcdLeaseId): TaggedLease =>
  typeof id === "number" ? { lease: id } : splitLeaseId(id);

export const toEtcdLease = (lease: TaggedLease): EtcdLeaseId =>
  lease.leaseTag === undefined ? lease.lease : joinLeaseId(lease);

const narrow = (id: bigint): EtcdLeaseId => (isUint48(Number(id)) ? Number(id) : id);

/** An `int64` field type that keeps all 64 bits. It is used for lease IDs and watch IDs. */
export const exactInt64: FieldType<EtcdLeaseId> = {
  ...int64,
  isMissing: (value) => value === 0,
  fromWire: (wire) => {
    const { lo, hi } = protobuf.util.LongBits.from(wire as protobuf.Long);
    return hi <= 0xffff ? hi * 2 ** 32 + lo : BigInt.asIntN(64, (BigInt(hi) << 32n) | BigInt(lo));
  },
  toWire: (id: EtcdLeaseId) =>
    typeof id === "number" ? id : { low: Number(id & 0xffff_ffffn) | 0, high: Number(id >> 32n) },
  toJson: String,
  fromJson: (json) => {
    const isDigits = typeof json === "string" && /^-?\d+$/.test(json);
    const id = BigInt(isDigits ? json : int64.fromJson(json));
    if (id !== BigInt.asIntN(64, id)) throw new DecodeError(`${id} has more than 64 bits`);
    return narrow(id);
  },
};
