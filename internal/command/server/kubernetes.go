//go:build !nokubernetes

package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube"
)

// namespaceFile contains the namespace of a pod.
const namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"

func kubeBackend(s *Config, o Options) (backend, error) {
	p, namespace, err := newKubeProvider(s, o)
	if err != nil {
		return backend{}, err
	}
	if os.Getenv("KUBERNETES_SERVICE_HOST") == "" && os.Getenv("WEIR_PROVIDER") == "" {
		o.Log.Info("without a command, weir serves the Kubernetes cluster of WEIR_KUBECONFIG; to run a program on this machine, see weir run --help")
	}
	return backend{provider: p, cluster: p, namespace: namespace}, nil
}

// newKubeProvider also returns the namespace of functions that are called without one.
func newKubeProvider(s *Config, o Options) (_ *kube.Provider, defaultNamespace string, _ error) {
	namespaces := splitList(s.Namespace)
	first := ""
	if len(namespaces) > 0 && namespaces[0] != "*" {
		first = namespaces[0]
	}
	own := cmp.Or(first, "default") // outside of a cluster
	switch text, err := os.ReadFile(namespaceFile); {
	case err == nil:
		own = cmp.Or(strings.TrimSpace(string(text)), own)
	case !errors.Is(err, os.ErrNotExist):
		return nil, "", fmt.Errorf("weir's own namespace: %w", err)
	}
	host, _ := os.Hostname() // may be empty
	identity := cmp.Or(s.PodName, host, "weir-"+rand.Text())
	ignored, _ := function.ParseList(s.IgnorePeers, function.ParsePeer) // validate has checked them
	p, err := kube.New(kube.Config{
		Log: o.Log, Kubeconfig: s.Kubeconfig, Namespace: own, Namespaces: namespaces, Identity: identity,
		IgnorePeers: ignored, PrometheusNamespaces: splitList(s.PrometheusNamespaces), GatewayURL: serviceURL(s.Hosts, own),
		Services: kube.ServiceMode(s.Services), PullPolicy: s.PullPolicy, Lease: s.Release, Peers: "app.kubernetes.io/name=weir,app.kubernetes.io/instance=" + s.Release, Version: o.Version,
	})
	return p, cmp.Or(first, own), err
}

// serviceURL returns the URL of the first Service of a namespace in WEIR_HOSTS, or "". It works in all namespaces.
func serviceURL(hosts, namespace string) string {
	for _, host := range splitList(hosts) {
		if name, _, _ := strings.Cut(host, ":"); strings.HasSuffix(name, "."+namespace+".svc") {
			return "http://" + host
		}
	}
	return ""
}

// RunUninstallHook runs DeleteSlicesCommand or StartFunctionsCommand for a weir that was uninstalled.
func RunUninstallHook(command string, s *Config, o Options) error {
	p, _, err := newKubeProvider(s, o)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), kubeCommandTimeout)
	defer cancel()
	if command == StartFunctionsCommand {
		return p.StartFunctions(ctx)
	}
	return p.DeleteEndpointSlices(ctx)
}

// usePasswordSecret takes the password from WEIR_BASIC_AUTH_SECRET, and keeps it there until
// stop is called.
func usePasswordSecret(s *Config, o Options) (stop func(), err error) {
	p, _, err := newKubeProvider(s, o)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), kubeCommandTimeout)
	defer cancel()
	s.BasicAuthPassword, err = p.Password(ctx, s.BasicAuthSecret, s.BasicAuthPassword)
	if err != nil {
		return nil, fmt.Errorf("no password from WEIR_BASIC_AUTH_SECRET=%q: %w", s.BasicAuthSecret, err)
	}
	ctx, stop = context.WithCancel(context.Background())
	go p.ReconcilePassword(ctx, s.BasicAuthSecret, s.BasicAuthPassword)
	return stop, nil
}

// kubeCommandTimeout limits the work with the API server before weir serves requests, or instead of it.
const kubeCommandTimeout = time.Minute
