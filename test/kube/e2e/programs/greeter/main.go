// Command greeter is a TCP server that speaks first, as those for SMTP and MySQL do.
package main

import (
	"bufio"
	"fmt"
	"log"
	"net"
)

func main() {
	listener, err := net.Listen("tcp", ":2525")
	if err != nil {
		log.Fatal(err)
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			defer conn.Close()
			fmt.Fprint(conn, "220 ready\r\n")
			if bufio.NewScanner(conn).Scan() {
				fmt.Fprint(conn, "221 bye\r\n")
			}
		}()
	}
}
