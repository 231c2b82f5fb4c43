package client

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcore "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

func TestDebugLogHasNoSecrets(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.Copy(w, r.Body)
	}))
	defer echo.Close()
	var text strings.Builder
	log := logr.FromSlogHandler(debugHandler{slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelDebug})})
	client := typedcore.NewForConfigOrDie(&rest.Config{Host: echo.URL, ContentConfig: rest.ContentConfig{ContentType: "application/json"}})
	secret := &corev1.Secret{StringData: map[string]string{"password": "hunter2"}}
	if _, err := client.Secrets("ns").Create(klog.NewContext(t.Context(), log), secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	log.V(4).Info("a detail")
	if got := text.String(); strings.Contains(got, "hunter2") || !strings.Contains(got, "a detail") {
		t.Errorf("want the detail, and not the password:\n%s", got)
	}
}
