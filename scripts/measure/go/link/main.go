// Emulates a network between hosts, with delay, random loss, a queued bottleneck and a packet size
// limit. `link N` creates the TUN devices host1 to hostN, and forwards packets addressed to x.x.x.I
// to hostI.
//
// The devices accept bursts: up to 64 KiB of TCP or UDP data with a single header, which a network
// card would split into packets. The conditions apply to each of those packets individually, but
// consecutive packets that arrive together are delivered as one burst.
//
// Each line on standard input is either new `conditions` as JSON, or `null` to keep the current
// ones. The reply is one line with each host's `counters`. The program exits when its input is
// closed.
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

// The impairments applied to each host's outgoing packets. A zero value disables an impairment.
type conditions struct {
	RoundTripMs float64
	LossPercent float64
	// Each host's outgoing bandwidth. Packets that would queue for longer than QueueMs are dropped.
	MegabitsPerSecond float64
	QueueMs           float64
	// IP packets larger than this are dropped silently, without an ICMP message.
	PacketBytesMax int
}

// A host's traffic in bytes, including IP headers. Sent includes dropped packets.
type counters struct {
	Sent        int `json:"sent"`
	ReceivedTCP int `json:"receivedTcp"`
	ReceivedUDP int `json:"receivedUdp"`
}

const (
	// struct virtio_net_hdr: flags (1), kind of burst (1), header length (2), payload per packet (2), checksum position (4).
	virtioBytes = 10
	readBytes   = virtioBytes + 1<<16
	blockBytes  = 1 << 20
	// Packets that leave a bottleneck within this interval are delivered together.
	burstTimeMax = 250 * time.Microsecond
	// Maximum consecutive reads from one device, so that it cannot starve other devices or deliveries.
	readsMax = 32
	pollIn   = 1
)

var network, native = binary.BigEndian, binary.NativeEndian

// A block is a buffer shared by many bursts. It is reused once they have all been delivered, so
// forwarding does not allocate.
type block struct {
	bytes       []byte
	used, users int
}

// A burst is the result of one read. For a single packet, `headers` is empty and the whole packet
// counts as payload.
type burst struct {
	virtio, headers, payload []byte
	payloadPerPacket         int
	isTCP                    bool
}

// A delivery is the part of a burst whose payload runs from `start` to `end`.
type delivery struct {
	burst
	start, end int
	due        time.Duration
	to         *host
	block      *block
}

type host struct {
	counters
	device int
	// The time at which the bottleneck's queue will be empty.
	busyUntil time.Duration
	// The host's undelivered packets, in order of arrival time.
	inFlight []delivery
}

type link struct {
	conditions
	hosts   []*host
	current *block
	free    []*block
	started time.Time
	input   []byte
	headers [virtioBytes + 120]byte
}

func ioctl(file int, request, argument uintptr) syscall.Errno {
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(file), request, argument)
	return errno
}

func openDevice(name string) int {
	const checksums, tcpBursts, udpBursts = 0x01, 0x02, 0x60
	device, err := syscall.Open("/dev/net/tun", syscall.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		log.Fatalf("cannot open /dev/net/tun: %v", err)
	}
	var request [40]byte
	copy(request[:], name)
	native.PutUint16(request[16:], syscall.IFF_TUN|syscall.IFF_NO_PI|syscall.IFF_VNET_HDR)
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(device), syscall.TUNSETIFF, uintptr(unsafe.Pointer(&request))); errno != 0 {
		log.Fatalf("cannot create the device %s: %v", name, errno)
	}
	// UDP offload requires Linux 6.2. Older kernels split UDP bursts themselves.
	if ioctl(device, syscall.TUNSETOFFLOAD, checksums|tcpBursts|udpBursts) != 0 {
		if errno := ioctl(device, syscall.TUNSETOFFLOAD, checksums|tcpBursts); errno != 0 {
			log.Fatalf("cannot enable the offloads of %s: %v", name, errno)
		}
	}
	return device
}

func ipHeaderBytes(packet []byte) int { return int(packet[0]&15) * 4 }

func parseBurst(read []byte) burst {
	virtio, packet := read[:virtioBytes], read[virtioBytes:]
	isTCP := packet[9] == syscall.IPPROTO_TCP
	if virtio[1] == 0 {
		return burst{virtio, nil, packet, len(packet), isTCP}
	}
	length := ipHeaderBytes(packet)
	if isTCP {
		length += int(packet[length+12]>>4) * 4
	} else {
		length += 8
	}
	return burst{virtio, packet[:length], packet[length:], int(native.Uint16(virtio[4:])), isTCP}
}

// Computes the Internet checksum (RFC 1071), without the final inversion.
func sum(words []byte, total int) uint16 {
	for at := 0; at < len(words); at += 2 {
		total += int(network.Uint16(words[at:]))
	}
	for total > 0xffff {
		total = total&0xffff + total>>16
	}
	return uint16(total)
}

// Writes the headers for this part of the burst to `buffer`, and returns them.
func (d *delivery) writeHeaders(buffer []byte) []byte {
	headers := append(append(buffer[:0], d.virtio...), d.headers...)
	length := d.end - d.start
	if length == len(d.payload) {
		return headers
	}
	if length <= d.payloadPerPacket {
		clear(headers[1:6])
	}
	ip := headers[virtioBytes:]
	ip, transport := ip[:ipHeaderBytes(ip)], ip[ipHeaderBytes(ip):]
	network.PutUint16(ip[2:], uint16(len(d.headers)+length))
	network.PutUint16(ip[10:], 0)
	network.PutUint16(ip[10:], ^sum(ip, 0))
	// TCP and UDP checksums are offloaded to the device, so the field holds only the pseudo-header
	// sum.
	partial := sum(ip[12:20], int(ip[9])+len(transport)+length)
	if d.isTCP {
		const finAndPush = 0x09
		network.PutUint32(transport[4:], network.Uint32(transport[4:])+uint32(d.start))
		network.PutUint16(transport[16:], partial)
		if d.end < len(d.payload) {
			transport[13] &^= finAndPush
		}
	} else {
		network.PutUint16(transport[4:], uint16(len(transport)+length))
		network.PutUint16(transport[6:], partial)
	}
	return headers
}

func milliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }

// Returns the time at which a packet leaves the bottleneck, or false if the packet is dropped.
func (l *link) admit(from *host, size int, now time.Duration) (time.Duration, bool) {
	if l.PacketBytesMax > 0 && size > l.PacketBytesMax || l.LossPercent > 0 && 100*rand.Float64() < l.LossPercent {
		return 0, false
	}
	if l.MegabitsPerSecond == 0 {
		return now, true
	}
	if from.busyUntil-now > milliseconds(l.QueueMs) {
		return 0, false
	}
	from.busyUntil = max(from.busyUntil, now) + milliseconds(float64(8*size)/l.MegabitsPerSecond/1000)
	return from.busyUntil, true
}

func (l *link) forward(from, to *host, b burst) {
	now, delay := time.Since(l.started), milliseconds(l.RoundTripMs/2)
	// The delivery that the next packet can be appended to, and the time at which its first packet
	// left.
	var open *delivery
	var openedAt time.Duration
	for start := 0; start < len(b.payload); start += b.payloadPerPacket {
		end := min(start+b.payloadPerPacket, len(b.payload))
		size := len(b.headers) + end - start
		from.Sent += size
		leavesAt, isAdmitted := l.admit(from, size, now)
		if !isAdmitted {
			open = nil
			continue
		}
		if b.isTCP {
			to.ReceivedTCP += size
		} else {
			to.ReceivedUDP += size
		}
		if open == nil || leavesAt-openedAt > burstTimeMax {
			from.inFlight = append(from.inFlight, delivery{burst: b, start: start, to: to, block: l.current})
			l.current.users++
			open, openedAt = &from.inFlight[len(from.inFlight)-1], leavesAt
		}
		open.end, open.due = end, leavesAt+delay
	}
}

func (l *link) release(b *block) {
	if b.users--; b.users == 0 {
		b.used = 0
		l.free = append(l.free, b)
	}
}

// Returns buffer space for one read. The current block holds a reference to itself, so that it is
// not reused while it is being filled.
func (l *link) space() []byte {
	if l.current != nil && l.current.used+readBytes > blockBytes {
		l.release(l.current)
		l.current = nil
	}
	if l.current == nil {
		if last := len(l.free) - 1; last >= 0 {
			l.current, l.free = l.free[last], l.free[:last]
		} else {
			l.current = &block{bytes: make([]byte, blockBytes)}
		}
		l.current.users++
	}
	return l.current.bytes[l.current.used:]
}

func (l *link) receive(from *host) {
	for range readsMax {
		space := l.space()
		length, _, errno := syscall.RawSyscall(syscall.SYS_READ, uintptr(from.device), uintptr(unsafe.Pointer(&space[0])), readBytes)
		if errno != 0 {
			return
		}
		packet := space[virtioBytes:length]
		if len(packet) < 20 || packet[0]>>4 != 4 {
			continue
		}
		if id := int(packet[19]); id >= 1 && id <= len(l.hosts) {
			l.current.used += int(length)
			l.forward(from, l.hosts[id-1], parseBurst(space[:length]))
		}
	}
}

// Delivers all packets that are due, and returns the time until the next delivery.
func (l *link) deliver() time.Duration {
	now := time.Since(l.started)
	next := now + time.Second
	for _, from := range l.hosts {
		for len(from.inFlight) > 0 && from.inFlight[0].due <= now {
			d := &from.inFlight[0]
			headers := d.writeHeaders(l.headers[:])
			parts := [2]syscall.Iovec{{Base: &headers[0]}, {Base: &d.payload[d.start]}}
			parts[0].SetLen(len(headers))
			parts[1].SetLen(d.end - d.start)
			_, _, errno := syscall.RawSyscall(syscall.SYS_WRITEV, uintptr(d.to.device), uintptr(unsafe.Pointer(&parts)), 2)
			// EIO means that the device is down. Any other error would cause unintended packet loss.
			if errno != 0 && errno != syscall.EIO {
				log.Fatalf("cannot deliver a packet: %v", errno)
			}
			l.release(d.block)
			from.inFlight = from.inFlight[1:]
		}
		if len(from.inFlight) > 0 {
			next = min(next, from.inFlight[0].due)
		}
	}
	return max(0, next-time.Since(l.started))
}

func (l *link) readCommands() {
	var buffer [512]byte
	length, _ := os.Stdin.Read(buffer[:])
	if length == 0 {
		os.Exit(0)
	}
	l.input = append(l.input, buffer[:length]...)
	for {
		line, rest, isComplete := bytes.Cut(l.input, []byte("\n"))
		if !isComplete {
			return
		}
		l.input = rest
		var given *conditions
		if err := json.Unmarshal(line, &given); err != nil {
			log.Fatalf("invalid conditions %s: %v", line, err)
		}
		if given != nil {
			l.conditions = *given
		}
		json.NewEncoder(os.Stdout).Encode(l.hosts)
	}
}

func main() {
	log.SetFlags(0)
	count, err := strconv.Atoi(os.Args[len(os.Args)-1])
	if err != nil {
		log.Fatal("usage: link HOSTS")
	}
	// Raise the priority, because a real network never waits for a CPU. This only works as root.
	runtime.LockOSThread()
	syscall.Setpriority(syscall.PRIO_PROCESS, 0, -10)
	type pollFile struct {
		file            int32
		events, revents int16
	}
	l := &link{started: time.Now()}
	files := []pollFile{{file: 0, events: pollIn}}
	for id := 1; id <= count; id++ {
		device := openDevice(fmt.Sprint("host", id))
		l.hosts = append(l.hosts, &host{device: device})
		files = append(files, pollFile{file: int32(device), events: pollIn})
	}
	for {
		timeout := syscall.NsecToTimespec(int64(l.deliver()))
		_, _, errno := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&files[0])), uintptr(len(files)), uintptr(unsafe.Pointer(&timeout)), 0, 0, 0)
		if errno != 0 {
			continue
		}
		if files[0].revents != 0 {
			l.readCommands()
		}
		for at, from := range l.hosts {
			if files[at+1].revents != 0 {
				l.receive(from)
			}
		}
	}
}
