// Command grpc is an ordinary grpc-go server with the health service. UnaryCall waits for the duration
// in the request's payload, and sends the payload back.
package main

import (
	"context"
	"log"
	"net"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/keepalive"
)

type sleeper struct {
	grpc_testing.UnimplementedTestServiceServer
}

func (sleeper) UnaryCall(ctx context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
	pause, err := time.ParseDuration(string(r.GetPayload().GetBody()))
	if err != nil {
		return nil, err
	}
	select {
	case <-time.After(pause):
		return &grpc_testing.SimpleResponse{Payload: r.Payload}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func main() {
	listener, err := net.Listen("tcp", ":50051")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	grpc_testing.RegisterTestServiceServer(server, sleeper{})
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	// Not GracefulStop: it would hide from the tests that the pod was stopped during a call.
	context.AfterFunc(terminated, server.Stop)
	if err := server.Serve(listener); err != nil {
		log.Fatal(err)
	}
}
