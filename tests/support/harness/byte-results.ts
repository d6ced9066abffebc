/** Finds the public calls through which bytes can reach an application, in a built package's types. */
import { join } from "node:path";
import { API, SignatureKind, SymbolFlags, type Type } from "typescript/async";
import { createFileSystemLayer } from "typescript/fs";

const binaryTypes = /^(\w+\d+(Clamped)?Array|(Shared)?ArrayBuffer(View)?|DataView|Buffer)$/;

/**
 * Returns the exported functions and the members of exported classes, as in `Boat#get`, that return
 * bytes or pass them to a callback. `files` are the declaration files of the entry points.
 */
export async function listByteResults(folder: string, files: readonly string[]): Promise<string[]> {
  const config = join(folder, "tsconfig.results.json");
  const compilerOptions = { strict: true, module: "preserve", target: "esnext", types: [] };
  const fileSystem = createFileSystemLayer([[config, JSON.stringify({ compilerOptions, files })]]);
  const api = new API({ cwd: folder });
  try {
    const snapshot = await api.createSnapshot({ openProjects: [config], fileSystem });
    const { checker, program } = snapshot.getProjects()[0]!;
    const ownProperties = async (type: Type) =>
      (await checker.getPropertiesOfType(type)).filter(({ declarations }) =>
        declarations.some(({ path }) => path.startsWith(folder)),
      );

    /** Each class that a call hands out is searched under its own name, even if it is not exported. */
    const classes = new Map<string, Type>();
    /** `isResult` is false for what the application passes in, and true again for its parameters. */
    const hasBytes = async (type: Type | undefined, isResult: boolean, seen: Set<string>) => {
      if (type === undefined || seen.has(`${type.id} ${isResult}`)) return false;
      seen.add(`${type.id} ${isResult}`);
      const symbol = await type.getSymbol();
      if (binaryTypes.test(symbol?.name ?? "")) return isResult;
      if (type.isObjectType() && ((symbol?.flags ?? 0) & SymbolFlags.Class) !== 0) {
        classes.set(symbol!.name, await checker.getDeclaredTypeOfSymbol(symbol!));
        return false;
      }
      const parts: (Type | undefined)[] = [];
      const parameters: (Type | undefined)[] = [];
      if (type.isUnionType() || type.isIntersectionType()) parts.push(...(await type.getTypes()));
      else if (!type.isObjectType()) parts.push(await checker.getBaseConstraintOfType(type));
      else {
        if (type.isTypeReference()) parts.push(...(await checker.getTypeArguments(type)));
        for (const property of await ownProperties(type))
          parts.push(await checker.getTypeOfSymbol(property));
        for (const signature of await checker.getSignaturesOfType(type, SignatureKind.Call)) {
          parts.push(await checker.getReturnTypeOfSignature(signature));
          for (const parameter of await signature.getParameters())
            parameters.push(await checker.getTypeOfSymbol(parameter));
        }
      }
      let isFound = false;
      for (const part of parts) if (await hasBytes(part, isResult, seen)) isFound = true;
      for (const part of parameters) if (await hasBytes(part, !isResult, seen)) isFound = true;
      return isFound;
    };

    const names = new Set<string>();
    const search = async (name: string, type: Type | undefined): Promise<void> => {
      if (await hasBytes(type, true, new Set())) names.add(name);
    };
    for (const file of files) {
      const module = await checker.getSymbolAtLocation((await program.getSourceFile(file))!);
      for (const alias of await checker.getExportsOfModule(module!)) {
        const isAlias = (alias.flags & SymbolFlags.Alias) !== 0;
        const symbol = isAlias ? await checker.getAliasedSymbol(alias) : alias;
        if ((symbol.flags & SymbolFlags.Value) !== 0)
          await search(alias.name, await checker.getTypeOfSymbol(symbol));
      }
    }
    // The iteration includes the classes that it adds.
    for (const [name, type] of classes)
      for (const member of await ownProperties(type))
        await search(
          `${name}#${member.name.replace(/^__@(\w+)@\d+$/, "$1")}`,
          await checker.getTypeOfSymbol(member),
        );
    return [...names].sort();
  } finally {
    await api.close();
  }
}
