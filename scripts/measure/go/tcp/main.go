// Measures the throughput of one TCP connection. `tcp -receive ADDRESS` accepts the connection, and
// prints the bytes per second after -duration. `tcp -send ADDRESS` sends as fast as possible until
// the receiver exits.
package main

import (
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"syscall"
	"time"
)

func receive(address string, duration time.Duration) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		log.Fatal(err)
	}
	listener.(*net.TCPListener).SetDeadline(time.Now().Add(20 * time.Second))
	connection, err := listener.Accept()
	if err != nil {
		log.Fatal(err)
	}
	connection.SetDeadline(time.Now().Add(duration))
	buffer, total := make([]byte, 1<<20), 0
	for err == nil {
		var length int
		length, err = connection.Read(buffer)
		total += length
	}
	if err != io.EOF && !os.IsTimeout(err) {
		log.Fatal(err)
	}
	fmt.Println(float64(total) / duration.Seconds())
}

func send(address, controller string) {
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(file uintptr) {
			if err := syscall.SetsockoptString(int(file), syscall.IPPROTO_TCP, syscall.TCP_CONGESTION, controller); err != nil {
				log.Fatalf("the kernel does not offer the congestion control %s: %v", controller, err)
			}
		})
	}}
	deadline := time.Now().Add(10 * time.Second)
	connection, err := dialer.Dial("tcp", address)
	for ; err != nil; connection, err = dialer.Dial("tcp", address) {
		if time.Now().After(deadline) {
			log.Fatal(err)
		}
		time.Sleep(20 * time.Millisecond)
	}
	for buffer := make([]byte, 1<<20); err == nil; {
		_, err = connection.Write(buffer)
	}
}

func main() {
	log.SetFlags(0)
	listen := flag.String("receive", "", "address to listen on")
	target := flag.String("send", "", "address to connect to")
	duration := flag.Duration("duration", 3*time.Second, "how long to receive")
	controller := flag.String("congestion", "bbr", "congestion control of the sender")
	flag.Parse()
	if *listen != "" {
		receive(*listen, *duration)
	} else {
		send(*target, *controller)
	}
}
