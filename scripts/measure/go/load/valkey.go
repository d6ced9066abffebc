// Requests to the primary of Valkey. A put is SET and WAITAOF in one write. It counts when the primary and one of the two
// replicas have synced it: as durable as a majority, but without consensus. WAITAOF blocks its connection.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"strconv"
	"sync/atomic"
	"time"
)

var valkeyPuts atomic.Int64

// A replica reports a sync when the next write waits for it, or else once a second. If all clients wait at the same time, they
// would measure that timer. So when no put has completed for a while, another connection writes. Its puts are not counted.
func preventStalls() {
	socket, err := net.DialTimeout("tcp", *nodes, *timeout)
	if err != nil {
		log.Fatal(err)
	}
	go io.Copy(io.Discard, socket)
	request := appendCommand(appendCommand(nil, "SET", "ready", ""), "WAITAOF", "1", "1", "1")
	for range time.Tick(20 * time.Millisecond) {
		if valkeyPuts.Swap(0) == 0 {
			socket.Write(request)
		}
	}
}

type valkeyConnection struct {
	socket  net.Conn
	replies *bufio.Reader
	request []byte
}

func openValkey() (connection, error) {
	socket, err := net.DialTimeout("tcp", *nodes, *timeout)
	if err != nil {
		return nil, err
	}
	opened := &valkeyConnection{socket: socket, replies: bufio.NewReader(socket)}
	// Both replicas must have joined.
	if err = opened.set("ready", "", 2); err != nil {
		socket.Close()
	}
	return opened, err
}

func appendCommand(request []byte, words ...string) []byte {
	request = fmt.Appendf(request, "*%d\r\n", len(words))
	for _, word := range words {
		request = append(fmt.Appendf(request, "$%d\r\n", len(word)), word...)
		request = append(request, "\r\n"...)
	}
	return request
}

func (c *valkeyConnection) set(key, value string, replicas int) error {
	c.request = appendCommand(c.request[:0], "SET", key, value)
	c.request = appendCommand(c.request, "WAITAOF", "1", strconv.Itoa(replicas), "0")
	c.socket.SetDeadline(time.Now().Add(*timeout))
	if _, err := c.socket.Write(c.request); err != nil {
		return err
	}
	// The last line is the number of replicas. Without a timeout, WAITAOF returns only when there are enough.
	for _, expected := range []string{"+OK", "*2", ":1", ":"} {
		line, err := c.replies.ReadSlice('\n')
		if err != nil {
			return err
		}
		if len(line) < len(expected) || string(line[:len(expected)]) != expected {
			return fmt.Errorf("unexpected reply %q", line)
		}
	}
	return nil
}

// After an error, the replies no longer match the requests, so the client continues on a new connection.
func (c *valkeyConnection) put(key, value string) error {
	err := c.set(key, value, 1)
	valkeyPuts.Add(1)
	if err != nil {
		c.socket.Close()
		socket, dialError := net.DialTimeout("tcp", *nodes, *timeout)
		if dialError != nil {
			log.Fatal(errors.Join(err, dialError))
		}
		c.socket, c.replies = socket, bufio.NewReader(socket)
	}
	return err
}

func (c *valkeyConnection) get(string) error { return errors.New("Valkey has no linearizable reads") }
