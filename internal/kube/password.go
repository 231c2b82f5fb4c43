package kube

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
)

const (
	passwordKey = "password"
	// passwordCheckInterval is how often ReconcilePassword looks at the Secret.
	passwordCheckInterval = 10 * time.Second
)

// Password returns the password in a Secret of weir's own namespace. If there is none, it stores
// mounted, the pod's copy that may be outdated, or a random one. All instances get the same.
//
// After an error, mounted applies. Without it, Password retries until ctx is done, because the
// Secret and the permission may be created after the pod.
func (p *Provider) Password(ctx context.Context, secret, mounted string) (string, error) {
	a, err := client.New(p.clientConfig())
	if err != nil {
		return "", err
	}
	defer a.Close()
	for pause := (client.Backoff{}); ; {
		password, err := p.ensurePassword(ctx, a, secret, cmp.Or(mounted, rand.Text()))
		if err != nil && mounted != "" {
			return mounted, nil // the error was logged
		}
		if err == nil || !pause.Wait(ctx) {
			return password, err
		}
	}
}

// ReconcilePassword puts the password back whenever the Secret has none, until ctx is done. After a tool
// has replaced the Secret with the chart's empty one, the next instance would generate another.
func (p *Provider) ReconcilePassword(ctx context.Context, secret, password string) {
	a := client.Connect(ctx, p.clientConfig(), p.errors)
	if a == nil {
		return
	}
	defer a.Close()
	for warned := false; wait.Sleep(ctx, passwordCheckInterval) == nil; {
		stored, err := p.ensurePassword(ctx, a, secret, password)
		if err == nil && stored != password && !warned {
			warned = true
			p.cfg.Log.Warn("the password in the Secret has changed, but this instance keeps the old one: restart weir", "secret", secret)
		}
	}
}

// ensurePassword stores a password unless the Secret has one, and returns the one that it has then.
func (p *Provider) ensurePassword(ctx context.Context, a *client.API, name, password string) (effective string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	secrets := a.Core.Secrets(p.cfg.Namespace)
	for {
		call := client.APIRequest{Verb: "get", Resource: "secrets", Namespace: p.cfg.Namespace}
		secret, err := secrets.Get(ctx, name, metav1.GetOptions{})
		p.errors.Observe(call, err)
		if err != nil {
			return "", call.Wrap(err)
		}
		// Line breaks at the end are ignored, as in a file with the password.
		if stored := strings.TrimRight(string(secret.Data[passwordKey]), "\r\n"); stored != "" {
			return stored, nil
		}
		if secret.Data == nil {
			secret.Data = map[string][]byte{}
		}
		secret.Data[passwordKey] = []byte(password)
		_, err = secrets.Update(ctx, secret, metav1.UpdateOptions{FieldManager: client.FieldManager})
		if apierrors.IsConflict(err) {
			continue // another instance was faster
		}
		call.Verb = "update"
		p.errors.Observe(call, err)
		if err != nil {
			return "", call.Wrap(err)
		}
		p.cfg.Log.Info("password stored in the Secret, which had none", "secret", name)
		return password, nil
	}
}
