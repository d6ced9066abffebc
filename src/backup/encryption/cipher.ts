/**
 * Encrypts and decrypts the bytes of a backup file as a stream, in the age format
 * (https://age-encryption.org/v1).
 *
 * The age header has one stanza per recipient, but a stanza does not reveal who its recipient is.
 * We add the stanza `-> rusty-boat-recipients FINGERPRINT`, which other programs ignore. It lets a
 * backup process notice that the recipients have changed since a file was written.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Recipient } from "age-encryption";
import { emptyBytes } from "../../base/bytes.ts";
import { errorMessage } from "../../base/error.ts";
import { DamagedBackupError } from "../backup-file.ts";
import { type Chunks, joinChunks } from "../storage.ts";
import { wrongKeyError } from "./errors.ts";
import type { BackupKey } from "./key-file.ts";
import type { Recipients } from "./recipients.ts";

const fingerprintStanza = "rusty-boat-recipients";
/**
 * The number of bytes processed per turn of the event loop, which takes about 2 ms. The cipher runs
 * in JavaScript, and an embedded node's backup shares its thread with the application.
 */
const sliceBytes = 128 << 10;
/** The library buffers the whole header, so a file without a header must not be read to its end. */
const headerBytesMax = 1 << 20;
/** Decrypted bytes are joined to this size, so that the decoder rarely has to copy a block twice. */
const joinedBytes = 512 << 10;

/**
 * Returns one recipient that writes all the stanzas of the header. The library takes a recipient
 * with an unknown stanza for a post-quantum key, and refuses it beside a classic key, so the
 * fingerprint cannot be added as a separate recipient.
 */
function headerRecipient({ age, recipients, fingerprint }: BackupKey): Recipient {
  // The library does not export the classes of its recipients, so an `Encrypter` creates them.
  const parser = new age.Encrypter();
  for (const recipient of recipients) parser.addRecipient(recipient);
  const parsed: readonly Recipient[] = Reflect.get(parser, "recipients");
  return {
    async wrapFileKey(fileKey) {
      const stanzas = await Promise.all(parsed.map((one) => one.wrapFileKey(fileKey)));
      return [...stanzas.flat(), new age.Stanza([fingerprintStanza, fingerprint], emptyBytes)];
    },
  };
}

export async function* encrypt(key: BackupKey, chunks: Chunks): AsyncGenerator<Uint8Array> {
  const encrypter = new key.age.Encrypter();
  encrypter.addRecipient(headerRecipient(key));
  await using input = new Input(chunks);
  yield* await encrypter.encrypt(input.stream);
}

type EncryptedFile = {
  readonly path: string;
  /** Called once the header is verified, with the file's recipients. */
  readonly onHeader?: (recipients: Recipients) => void;
};

function recipientsOf(stanzas: readonly { readonly args: readonly string[] }[]): Recipients {
  const types = stanzas
    .map(({ args: [type = ""] }) => type)
    .filter((type) => type !== fingerprintStanza && !type.endsWith("-grease"));
  return {
    fingerprint: stanzas.find(({ args }) => args[0] === fingerprintStanza)?.args[1] ?? null,
    count: types.length,
    postQuantumCount: types.filter((type) => type.startsWith("mlkem")).length,
  };
}

/**
 * Yields only bytes that have been authenticated. Throws `BackupKeyError` if the file was encrypted
 * for other keys, and `DamagedBackupError` if it is corrupt. An error of `chunks` is rethrown.
 */
export async function* decrypt(
  key: BackupKey,
  chunks: Chunks,
  { path, onHeader }: EncryptedFile,
): AsyncGenerator<Uint8Array> {
  const header = { recipients: recipientsOf([]), isForOthers: false };
  const decrypter = new key.age.Decrypter();
  // The library tries the identities in order. The first and the last one only observe.
  decrypter.addIdentity({
    unwrapFileKey(stanzas) {
      header.recipients = recipientsOf(stanzas);
      return null;
    },
  });
  for (const identity of key.identities) decrypter.addIdentity(identity);
  decrypter.addIdentity({
    unwrapFileKey() {
      // If the file has our fingerprint, the key is right and our stanza is corrupt.
      header.isForOthers = header.recipients.fingerprint !== key.fingerprint;
      return null;
    },
  });
  await using input = new Input(chunks);
  try {
    input.bytesMax = headerBytesMax;
    const plain = await decrypter.decrypt(input.stream);
    input.bytesMax = Number.POSITIVE_INFINITY;
    onHeader?.(header.recipients);
    yield* joinChunks(plain, joinedBytes);
  } catch (error) {
    if (input.failure !== null) throw input.failure.error;
    if (header.isForOthers)
      throw Object.assign(wrongKeyError(path, key.source), { recipients: header.recipients });
    const reason = `it cannot be decrypted (${errorMessage(error)})`;
    throw new DamagedBackupError(`${path} is damaged`, reason);
  }
}

/** Feeds chunks to the library in slices, and closes their source even if the library stops early. */
class Input implements AsyncDisposable {
  readonly stream: ReadableStream<Uint8Array>;
  /** The error that the source has thrown, as opposed to an error of the library. */
  failure: { readonly error: unknown } | null = null;
  bytesMax = Number.POSITIVE_INFINITY;
  readonly #slices: AsyncGenerator<Uint8Array>;

  constructor(chunks: Chunks) {
    this.#slices = this.#slice(chunks);
    let bytes = 0;
    const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
      if (bytes > this.bytesMax) throw new Error("the header does not end");
      const { done, value } = await this.#slices.next();
      if (done) return controller.close();
      bytes += value.length;
      controller.enqueue(value);
    };
    this.stream = new ReadableStream({ pull }, { highWaterMark: 0 });
  }

  async *#slice(chunks: Chunks): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of chunks) {
        for (let at = 0; at < chunk.length; at += sliceBytes) {
          await nextTurn();
          yield chunk.subarray(at, at + sliceBytes);
        }
      }
    } catch (error) {
      this.failure = { error };
      throw error;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // A read that is still in progress may fail, but its result is no longer needed.
    await this.#slices.return(undefined).catch(() => undefined);
  }
}
