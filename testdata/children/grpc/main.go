// Command grpc is a handler for tests: a server of grpc-go on $LISTEN, which is host:port or the
// path of a Unix socket, or else on $PORT. It stops gracefully on SIGTERM.
//
// Every method of every service is the same stream of wrapperspb.StringValue. The server echoes
// each message, except for these:
//
//	fail     ends the call with NOT_FOUND
//	hang     prints "hanging", waits for the end of the call, and prints "ended"
//	crash    exits
//	timeout  is answered with the time that the call has left
//	add      is only counted; the count is sent after the last message
//	three    is answered with 1, 2 and 3
//
// The metadata x-echo-bin is returned as a header and as a trailer, and x-forwarded-for as a trailer.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	network, address := "tcp", os.Getenv("LISTEN")
	if address == "" {
		address = "127.0.0.1:" + os.Getenv("PORT")
	} else if strings.HasPrefix(address, "/") {
		network = "unix"
	}
	l, err := net.Listen(network, address)
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(serve))
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	context.AfterFunc(stopped, server.GracefulStop)
	if err := server.Serve(l); err != nil {
		log.Print(err)
	}
}

func serve(_ any, stream grpc.ServerStream) error {
	ctx := stream.Context()
	in, _ := metadata.FromIncomingContext(ctx)
	if echo := in["x-echo-bin"]; echo != nil {
		_ = stream.SetHeader(metadata.MD{"x-echo-bin": echo})
		stream.SetTrailer(metadata.MD{"x-echo-bin": echo, "x-forwarded-for": in["x-forwarded-for"]})
	}
	send := func(text string) { _ = stream.SendMsg(wrapperspb.String(text)) }
	for added := 0; ; {
		var message wrapperspb.StringValue
		if err := stream.RecvMsg(&message); errors.Is(err, io.EOF) {
			if added > 0 {
				send(strconv.Itoa(added))
			}
			return nil
		} else if err != nil {
			return err
		}
		switch message.Value {
		case "fail":
			return status.Error(codes.NotFound, "100% missing: ä")
		case "hang":
			fmt.Println("hanging")
			<-ctx.Done()
			fmt.Println("ended")
			return ctx.Err()
		case "crash":
			os.Exit(3)
		case "timeout":
			deadline, _ := ctx.Deadline()
			send(time.Until(deadline).String())
		case "add":
			added++
		case "three":
			send("1")
			send("2")
			send("3")
		default:
			send(message.Value)
		}
	}
}
