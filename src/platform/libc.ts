/**
 * C library functions that Bun does not offer: the size of a socket's receive buffer, and `flock`. If the library
 * cannot be loaded, callers use a fallback.
 */
import { dlopen, FFIType } from "bun:ffi";

const { i32, ptr, u32 } = FFIType;

const signatures = {
  flock: { args: [i32, i32], returns: i32 },
  setsockopt: { args: [i32, i32, i32, ptr, u32], returns: i32 },
  getsockopt: { args: [i32, i32, i32, ptr, ptr], returns: i32 },
} as const;

type Libc = ReturnType<typeof dlopen<typeof signatures>>["symbols"];

const candidates: Readonly<Partial<Record<NodeJS.Platform, readonly string[]>>> = {
  linux: [
    "libc.so.6",
    process.arch === "arm64" ? "libc.musl-aarch64.so.1" : "libc.musl-x86_64.so.1",
  ],
  darwin: ["libSystem.B.dylib"],
};

let loaded: Libc | null | undefined;

/** Returns the library, or null if it cannot be loaded. */
export function libc(): Libc | null {
  loaded ??= load();
  return loaded;
}

function load(): Libc | null {
  for (const name of candidates[process.platform] ?? []) {
    try {
      return dlopen(name, signatures).symbols;
    } catch {
      // Not this C library: try the next name.
    }
  }
  return null;
}
