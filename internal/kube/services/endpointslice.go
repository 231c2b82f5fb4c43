package services

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
)

// endpointSlice is an EndpointSlice of weir.
type endpointSlice struct {
	name      types.NamespacedName
	service   string
	owner     types.UID // of the Service
	family    discoveryv1.AddressType
	addresses []string // sorted
	ports     []endpointPort
	condition endpointCondition
	pin       string // the value of readyPinAnnotation
	version   string
	// conditionSince and pinnedAt are when this instance first saw the condition and the pin.
	conditionSince, pinnedAt time.Time
}

// endpointPort is the port on weir for the port of a Service.
type endpointPort struct {
	name string
	port int
}

// sliceName returns the name of the EndpointSlice for a Service and an address family.
func sliceName(service string, family discoveryv1.AddressType) string {
	return service + "-weir-" + strings.ToLower(string(family))
}

func readSlice(s *discoveryv1.EndpointSlice) *endpointSlice {
	read := &endpointSlice{
		name: client.NameOf(s), service: s.Labels[discoveryv1.LabelServiceName], family: s.AddressType, version: s.ResourceVersion,
		condition: readCondition(s.Endpoints), pin: s.Annotations[readyPinAnnotation],
	}
	for _, owner := range s.OwnerReferences {
		read.owner = owner.UID
	}
	for _, e := range s.Endpoints {
		read.addresses = append(read.addresses, e.Addresses...)
	}
	for _, p := range s.Ports {
		if p.Name != nil && p.Port != nil {
			read.ports = append(read.ports, endpointPort{*p.Name, int(*p.Port)})
		}
	}
	return read
}

func (s *endpointSlice) toAPIObject() *discoveryv1.EndpointSlice {
	object := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Name: s.name.Name, Namespace: s.name.Namespace, ResourceVersion: s.version,
			Labels: map[string]string{discoveryv1.LabelServiceName: s.service, discoveryv1.LabelManagedBy: managedByWeir},
			OwnerReferences: []metav1.OwnerReference{
				{APIVersion: "v1", Kind: "Service", Name: s.service, UID: s.owner},
			},
		},
		AddressType: s.family,
	}
	if s.pin != "" {
		object.Annotations = map[string]string{readyPinAnnotation: s.pin}
	}
	for _, address := range s.addresses {
		object.Endpoints = append(object.Endpoints, discoveryv1.Endpoint{Addresses: []string{address}, Conditions: s.condition.conditions()})
	}
	for _, p := range s.ports {
		port, tcp := int32(p.port), corev1.ProtocolTCP
		object.Ports = append(object.Ports, discoveryv1.EndpointPort{Name: &p.name, Port: &port, Protocol: &tcp})
	}
	return object
}

// sameContent reports whether two slices differ only in their version.
func (s *endpointSlice) sameContent(other *endpointSlice) bool {
	return s.service == other.service && s.owner == other.owner && s.family == other.family &&
		s.condition == other.condition && s.pin == other.pin &&
		slices.Equal(s.addresses, other.addresses) && slices.Equal(s.ports, other.ports)
}
