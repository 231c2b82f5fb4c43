package sockdiag

import (
	"net/netip"
	"syscall"
)

// UDPSocket is the kernel's report of a UDP socket that is bound, and not connected.
type UDPSocket struct {
	Local  netip.AddrPort
	Inode  uint32
	Unread uint32 // the memory of its queue, in bytes
}

// EachUDP visits them. It needs the module udp_diag.
func (c *Client) EachUDP(visit func(UDPSocket)) error {
	parse := func(report []byte) error {
		m := inetReport(report)
		if !m.valid() {
			return errMalformed
		}
		visit(UDPSocket{Local: unmap(m.local()), Inode: m.inode(), Unread: nativeEndian.Uint32(m[56:])})
		return nil
	}
	for _, family := range []byte{familyIPv4, familyIPv6} {
		body := [56]byte{family, syscall.IPPROTO_UDP} // inet_diag_req_v2
		nativeEndian.PutUint32(body[4:], 1<<StateClose)
		q := query{kind: messageByFamily, body: body[:], timeout: kernelTimeout}
		if err := q.run(c.buffer[:], parse); err != nil {
			return err
		}
	}
	return nil
}
