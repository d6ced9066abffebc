// Sends requests to a Valkey primary. A put is a SET and a WAITAOF sent in one write, and completes
// when the primary and one of the two replicas have synced it. That is as durable as a majority,
// but without consensus. WAITAOF blocks its connection.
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

// Writes from an extra connection whenever no put has completed for a while. These writes are not
// counted. A replica reports a sync only when the next write waits for it, or otherwise once per
// second, so if all clients were waiting at the same time, they would just measure that timer.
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
	// Wait until both replicas have joined.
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
	// The last line is the replica count. It needs no check, because WAITAOF without a timeout returns
	// only when there are enough replicas.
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

// Writes a key. After an error, it reconnects, because replies no longer line up with requests.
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
