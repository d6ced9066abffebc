/** Builds the error that is reported when a UDP socket cannot be bound. */
import { type Address, formatAddress } from "../base/address.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";

export function listenError(listen: Address, error: unknown): OperatorError {
  const text = formatAddress(listen);
  if (errorCode(error) === "EADDRINUSE") {
    return new OperatorError({
      code: "port-taken",
      message: `cannot listen on ${text}`,
      reason: "another program is using that port, perhaps a node that is still running",
      suggestions: [
        {
          purpose: "if one of your clusters is using it, stop that cluster",
          command: "cluster down",
        },
        {
          commandLine: "choose another port: --listen, or --base-port for a whole cluster",
          embedded: "choose another port: `listen`",
        },
      ],
      exitCode: exitCodes.environment,
    });
  }
  return new OperatorError({
    code: "cannot-listen",
    message: `cannot listen on ${text}`,
    reason: errorMessage(error),
    suggestions: ["pass an address of this machine to --listen"],
    exitCode: exitCodes.environment,
  });
}
