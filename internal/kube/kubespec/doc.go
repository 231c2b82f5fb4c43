// Package kubespec says what Services, volumes and port names mean to weir. The provider and weir inject share it, so
// that they agree. It needs no library of Kubernetes.
package kubespec
