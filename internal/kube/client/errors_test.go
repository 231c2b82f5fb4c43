package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/weir-run/weir/internal/base/function"
)

var (
	podResource    = schema.GroupResource{Resource: "pods"}
	errDenied      = apierrors.NewForbidden(podResource, "", errors.New(`user "system:serviceaccount:ns:weir" cannot list resource "pods"`))
	errUnreachable = fmt.Errorf("dial tcp: %w", syscall.ECONNREFUSED)
)

func TestErrorLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		matching := func(parts ...string) []string {
			return slices.DeleteFunc(slices.Collect(strings.Lines(log.String())), func(line string) bool {
				return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
			})
		}
		c := NewErrorLog(slog.New(slog.NewTextHandler(&log, nil)))
		list, watch := APIRequest{"list", "pods", "ns"}, APIRequest{"watch", "deployments.apps", AllNamespaces}
		expect := func(when string, n int, parts ...string) {
			t.Helper()
			if got := matching(parts...); len(got) != n {
				t.Errorf("%s: %d lines with %q, expected %d:\n%s", when, len(got), parts, n, &log)
			}
		}
		for range 50 {
			c.Observe(list, errUnreachable)
			c.Observe(watch, errUnreachable)
			time.Sleep(5 * time.Second)
		}
		expect("away", 1, "level=WARN", "API server unavailable")
		c.Observe(watch, nil)
		c.Observe(list, nil)
		expect("back", 1, "level=INFO", "available again")

		if c.Observe(list, errDenied) {
			t.Error("a single denial counts")
		}
		if c.Observe(list, errDenied) {
			t.Error("two denials at the same time count")
		}
		expect("denied for a moment", 0, "permission denied")
		for range 50 {
			time.Sleep(ForbiddenGracePeriod)
			if !c.Observe(list, errDenied) {
				t.Error("a lasting denial does not count")
			}
			c.Observe(watch, nil)
		}
		expect("forbidden", 1, "permission denied", "list pods in namespace ns", "Role in namespace ns", "may list pods")
		c.Observe(APIRequest{"list", "pods", AllNamespaces}, errDenied)
		time.Sleep(ForbiddenGracePeriod)
		c.Observe(APIRequest{"list", "pods", AllNamespaces}, errDenied)
		expect("everywhere", 1, "permission denied", "in all namespaces", "ClusterRole")
		c.Observe(list, nil)
		expect("allowed", 1, "permission granted", "list pods in namespace ns")

		// An error that comes and goes is logged at most once a minute.
		before := len(matching("API server unavailable"))
		for range 600 {
			c.Observe(list, errUnreachable)
			c.Observe(watch, nil)
			time.Sleep(time.Second)
		}
		if n := len(matching("API server unavailable")) - before; n < 9 || n > 11 {
			t.Errorf("%d warnings in ten minutes, expected one a minute", n)
		}
		c.Observe(list, errUnreachable)
		time.Sleep(2 * relogInterval)
		c.Observe(list, errUnreachable)
		if last := matching()[len(matching())-1]; !strings.Contains(last, "API server unavailable") {
			t.Errorf("the server is unavailable again, but the last line is: %s", last)
		}
		n := len(matching())
		for _, err := range []error{context.Canceled, apierrors.NewConflict(podResource, "x", errors.New("y")), apierrors.NewResourceExpired("z")} {
			c.Observe(APIRequest{"update", "x", "ns"}, err)
		}
		c.Observe(APIRequest{"update", "x", "ns"}, apierrors.NewNotFound(podResource, "x"))
		for _, line := range matching()[n:] {
			if strings.Contains(line, "WARN") {
				t.Errorf("a normal response was logged: %s", line)
			}
		}
	})
}

func TestWrapError(t *testing.T) {
	c := APIRequest{"update", "deployments.apps/scale", "ns"}
	for _, x := range []struct {
		err, want error
		parts     []string
	}{
		{nil, nil, nil},
		{apierrors.NewForbidden(podResource, "", errors.New("cannot update")), function.ErrForbidden, []string{"update deployments.apps/scale in namespace ns", "cannot update", "Role in namespace ns that may update"}},
		{apierrors.NewUnauthorized("bad token"), function.ErrForbidden, []string{"token"}},
		{apierrors.NewNotFound(podResource, "x"), function.ErrNotFound, []string{"ns"}},
		{apierrors.NewConflict(podResource, "x", errors.New("newer")), function.ErrConflict, []string{"newer"}},
		{apierrors.NewTooManyRequests("later", 1), function.ErrUnavailable, []string{"later"}},
		{apierrors.NewInternalError(errors.New("etcd")), function.ErrUnavailable, []string{"etcd"}},
		{errUnreachable, function.ErrUnavailable, []string{"refused"}},
		{context.DeadlineExceeded, function.ErrUnavailable, []string{"deadline"}},
	} {
		got := c.Wrap(x.err)
		if !errors.Is(got, x.want) {
			t.Errorf("%v was wrapped as %v, expected %v", x.err, got, x.want)
		}
		for _, part := range x.parts {
			if !strings.Contains(got.Error(), part) {
				t.Errorf("%q does not contain %q", got, part)
			}
		}
	}
	if err := c.Wrap(apierrors.NewBadRequest("nonsense")); err == nil || errors.Is(err, function.ErrUnavailable) {
		t.Errorf("a bad request is %v: it must not be retried", err)
	}
}
