/** The parts of the `age-encryption` package that backups use. Import them through `#age`. */
export {
  Decrypter,
  Encrypter,
  generateX25519Identity,
  identityToRecipient,
  Stanza,
} from "age-encryption";
