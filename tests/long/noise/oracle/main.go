// Gives noise.test.ts access to an independent Noise library. The program reads one command per
// line and prints one line of hex in reply. It exits with an error if the library reports one.
//
//	start initiator|responder PROLOGUE PSK
//	write PAYLOAD              writes a handshake message
//	read MESSAGE               reads a handshake message and prints its payload
//	encrypt NONCE PLAINTEXT    NONCE is a decimal number
//	decrypt NONCE CIPHERTEXT
//	hash                       prints the handshake hash
//	rekey                      moves both directions to their next keys
package main

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/flynn/noise"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	var handshake *noise.HandshakeState
	var send, receive *noise.CipherState
	var isInitiator bool

	step := func(output []byte, toResponder, toInitiator *noise.CipherState, err error) []byte {
		send, receive = toResponder, toInitiator
		if !isInitiator {
			send, receive = receive, send
		}
		return must(output, err)
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Split(lines.Text(), " ")
		bytesAt := func(at int) []byte { return must(hex.DecodeString(words[at])) }
		var output []byte
		switch words[0] {
		case "start":
			isInitiator = words[1] == "initiator"
			handshake = must(noise.NewHandshakeState(noise.Config{
				CipherSuite:           noise.NewCipherSuite(noise.DH25519, noise.CipherAESGCM, noise.HashSHA256),
				Pattern:               noise.HandshakeNN,
				Initiator:             isInitiator,
				Prologue:              bytesAt(2),
				PresharedKey:          bytesAt(3),
				PresharedKeyPlacement: 0,
			}))
		case "write":
			output = step(handshake.WriteMessage(nil, bytesAt(1)))
		case "read":
			output = step(handshake.ReadMessage(nil, bytesAt(1)))
		case "encrypt":
			send.SetNonce(must(strconv.ParseUint(words[1], 10, 64)))
			output = must(send.Encrypt(nil, nil, bytesAt(2)))
		case "decrypt":
			receive.SetNonce(must(strconv.ParseUint(words[1], 10, 64)))
			output = must(receive.Decrypt(nil, nil, bytesAt(2)))
		case "hash":
			output = handshake.ChannelBinding()
		case "rekey":
			send.Rekey()
			receive.Rekey()
		default:
			log.Fatalf("unknown command %q", words[0])
		}
		fmt.Println(hex.EncodeToString(output))
	}
}
