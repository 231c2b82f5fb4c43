package deploy

import (
	"bytes"
	"context"
	"strings"
	"unicode/utf8"

	openfaas "github.com/openfaas/faas-provider/types"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	clientretry "k8s.io/client-go/util/retry"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/manifest"
)

// Secrets returns the names of the secrets that weir has created in a namespace.
func (dp *Deployer) Secrets(ctx context.Context, namespace string) ([]openfaas.Secret, error) {
	a, err := dp.cfg.API(namespace)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()
	list, err := a.Core.Secrets(namespace).List(ctx, metav1.ListOptions{LabelSelector: manifest.ManagedByLabel + "=" + manifest.ManagedBy})
	if err != nil {
		return nil, client.APIRequest{Verb: "list", Resource: "secrets", Namespace: namespace}.WrapDeployError(err)
	}
	all := make([]openfaas.Secret, len(list.Items))
	for i, secret := range list.Items {
		all[i] = openfaas.Secret{Name: secret.Name, Namespace: secret.Namespace}
	}
	return all, nil
}

// SaveSecret creates a secret, or replaces the value of one that weir has created. The file in
// the function's container has the name of the secret.
func (dp *Deployer) SaveSecret(ctx context.Context, s *openfaas.Secret, update bool) error {
	if reasons := validation.IsDNS1123Subdomain(s.Name); len(reasons) > 0 {
		return client.UserErrorf(function.ErrInvalid, "invalid secret name %.100q: %s", s.Name, strings.Join(reasons, "; "))
	}
	data := []byte(s.Value)
	if len(data) == 0 || isBinary(s.RawValue) {
		data = s.RawValue
	}
	if len(data) == 0 || len(data) > corev1.MaxSecretSize {
		return client.UserErrorf(function.ErrInvalid, "secret %s has %d bytes: expected 1 to %d", s.Name, len(data), corev1.MaxSecretSize)
	}
	a, err := dp.cfg.API(s.Namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()
	values := map[string][]byte{s.Name: data}
	if update {
		return updateSecret(ctx, a, s.Namespace, s.Name, values)
	}
	_, err = a.Core.Secrets(s.Namespace).Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: s.Name, Labels: map[string]string{manifest.ManagedByLabel: manifest.ManagedBy}},
		Type:       corev1.SecretTypeOpaque, Data: values,
	}, metav1.CreateOptions{FieldManager: client.FieldManager})
	if apierrors.IsAlreadyExists(err) {
		return client.UserErrorf(function.ErrConflict, "secret %s exists already in namespace %s", s.Name, s.Namespace)
	}
	return client.APIRequest{Verb: "create", Resource: "secrets", Namespace: s.Namespace}.WrapDeployError(err)
}

// isBinary reports whether a file is not text. faas-cli sends a file in both fields, but it trims value,
// and JSON replaces the bytes in it that are not UTF-8.
func isBinary(file []byte) bool {
	return !utf8.Valid(file) || bytes.ContainsFunc(file, func(r rune) bool { return r < ' ' && r != '\t' && r != '\n' && r != '\r' })
}

func updateSecret(ctx context.Context, a *client.API, namespace, name string, values map[string][]byte) error {
	return clientretry.RetryOnConflict(conflictBackoff, func() error {
		live, err := managedSecret(ctx, a, namespace, name)
		if err != nil {
			return err
		}
		live.Data = values
		_, err = a.Core.Secrets(namespace).Update(ctx, live, metav1.UpdateOptions{FieldManager: client.FieldManager})
		return client.APIRequest{Verb: "update", Resource: "secrets", Namespace: namespace}.WrapDeployError(err)
	})
}

// RemoveSecret deletes a secret that weir has created.
func (dp *Deployer) RemoveSecret(ctx context.Context, namespace, name string) error {
	a, err := dp.cfg.API(namespace)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, deployTimeout)
	defer cancel()
	live, err := managedSecret(ctx, a, namespace, name)
	if err != nil {
		return err
	}
	err = a.Core.Secrets(namespace).Delete(ctx, name, deleteOptions(live))
	if apierrors.IsNotFound(err) {
		return nil
	}
	return client.APIRequest{Verb: "delete", Resource: "secrets", Namespace: namespace}.WrapDeployError(err)
}

// managedSecret returns a secret if weir has created it.
func managedSecret(ctx context.Context, a *client.API, namespace, name string) (*corev1.Secret, error) {
	if reasons := validation.IsDNS1123Subdomain(name); len(reasons) > 0 {
		return nil, client.UserErrorf(function.ErrInvalid, "invalid secret name %.100q: %s", name, strings.Join(reasons, "; "))
	}
	live, err := a.Core.Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, client.UserErrorf(function.ErrNotFound, "no secret %s in namespace %s", name, namespace)
	}
	if err != nil {
		return nil, client.APIRequest{Verb: "get", Resource: "secrets", Namespace: namespace}.WrapDeployError(err)
	}
	if !isManaged(live) {
		return nil, client.UserErrorf(function.ErrConflict, "secret %s was not created by weir, so weir does not change or delete it: use kubectl -n %s edit or delete secret %s", name, namespace, name)
	}
	return live, nil
}
