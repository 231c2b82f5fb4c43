package sockdiag

import "testing"

func FuzzParseMessages(f *testing.F) {
	m := make([]byte, headerSize+inetDiagMsgSize+4+tcpInfoSize)
	nativeEndian.PutUint32(m, uint32(len(m)))
	nativeEndian.PutUint16(m[4:], messageByFamily)
	m[headerSize], m[headerSize+5], m[headerSize+7] = familyIPv6, 80, 1
	nativeEndian.PutUint16(m[headerSize+inetDiagMsgSize:], 4+tcpInfoSize)
	nativeEndian.PutUint16(m[headerSize+inetDiagMsgSize+2:], attributeInfo)
	f.Add(m)
	f.Add(m[:100])
	f.Fuzz(func(t *testing.T, b []byte) {
		check := func(s *TCPSocket) {
			if !s.Peer.IsValid() || s.Peer.Addr().Is4In6() || s.SinceIn < 0 {
				t.Errorf("invalid socket %+v", s)
			}
		}
		_, _ = parseMessages(b, func(report []byte) error { return new(TCPSocket).parse(report, check) })
	})
}
