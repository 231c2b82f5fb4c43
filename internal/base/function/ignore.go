package function

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// MaxIgnoreListLength limits each list of paths, peers or ports whose traffic does not count.
const MaxIgnoreListLength = 64

func (p *parser) readIgnorePaths(v rawValue) (expected string) {
	return readList(&p.IgnorePaths, v, "paths that begin with /, without a query or *", func(path string) (string, bool) {
		return path, path[0] == '/' && !strings.ContainsAny(path, "?* \t\n")
	})
}

func (p *parser) readIgnorePeers(v rawValue) (expected string) {
	return readList(&p.IgnorePeers, v, "IP addresses or ranges such as 10.1.0.0/16", ParsePeer)
}

func (p *parser) readIgnorePorts(v rawValue) (expected string) {
	return readList(&p.IgnorePorts, v, "port numbers", ParsePort)
}

// ParsePort parses a port number from 1 to 65535.
func ParsePort(text string) (uint16, bool) {
	port, err := strconv.ParseUint(text, 10, 16)
	return uint16(port), err == nil && port > 0
}

// ParsePeer parses an IP address, or a range in CIDR notation. It returns false for a range of all addresses,
// which would make every function look idle.
func ParsePeer(text string) (netip.Prefix, bool) {
	if address, err := netip.ParseAddr(text); err == nil {
		address = address.Unmap()
		return netip.PrefixFrom(address, address.BitLen()), true
	}
	prefix, err := netip.ParsePrefix(text)
	return prefix.Masked(), err == nil && prefix.Bits() > 0
}

// ParseList parses up to MaxIgnoreListLength items that are separated by commas. If one is invalid, it returns none.
func ParseList[T any](list string, parse func(string) (T, bool)) (all []T, ok bool) {
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		if text == "" {
			continue
		}
		item, ok := parse(text)
		if !ok || len(all) == MaxIgnoreListLength {
			return nil, false
		}
		all = append(all, item)
	}
	return all, true
}

func readList[T any](to *[]T, v rawValue, items string, parse func(string) (T, bool)) (expected string) {
	var ok bool
	*to, ok = ParseList(v.text, parse)
	if !ok {
		return fmt.Sprintf("up to %d %s, separated by commas", MaxIgnoreListLength, items)
	}
	return ""
}
