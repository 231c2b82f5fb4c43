package inject

import (
	"strings"
	"testing"
)

// dense is an item with half of the values that a document may have.
var dense = "- {apiVersion: v1, kind: ConfigMap, data: {a: \"" + strings.Repeat(",", maxValuesPerDocument/2) + "\"}}\n"

func TestLargeListIsEditedLikeASmallOne(t *testing.T) {
	commas := strings.Repeat(",", maxValuesPerDocument/2)
	items := dense + asItem(basic) + "# a comment\n\n" + dense + asItem(basic)
	for name, large := range map[string]string{
		"YAML":        listHead + items,
		"kubectl":     "apiVersion: v1\nitems:\n" + items + "kind: List\nmetadata:\n  resourceVersion: \"\"\n",
		"indented":    listHead + "  " + strings.ReplaceAll(strings.TrimSuffix(items, "\n"), "\n", "\n  ") + "\n",
		"CRLF":        strings.ReplaceAll(listHead+items, "\n", "\r\n"),
		"JSON":        toJSON(listHead+items, "    "),
		"dense items": listHead + asItem("kind: ConfigMap\ndata: \""+commas+commas+"\"\n") + asItem(basic),
	} {
		want, _ := must(t, Options{}, strings.ReplaceAll(large, commas, ""))
		got, _ := must(t, Options{}, large)
		if strings.ReplaceAll(got, commas, "") != want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, strings.ReplaceAll(got, commas, ""), want)
		}
		if removed, _ := must(t, Options{Remove: true}, got); removed != large {
			t.Errorf("%s: after --remove, got\n%s", name, strings.ReplaceAll(removed, commas, ""))
		}
	}
}

func TestLargeListWithAnAliasOfAnotherItemIsRefused(t *testing.T) {
	_, _, err := runOn(Options{}, listHead+dense+dense+"- &a {kind: Secret}\n- *a\n")
	if err == nil || !strings.Contains(err.Error(), "line 7: ") || !strings.Contains(err.Error(), "no anchors of other items") {
		t.Errorf("got %v", err)
	}
}

//test:slow
func TestRememberedObjectsAreLimited(t *testing.T) {
	const values = maxValuesPerDocument / 2
	role := "---\nkind: Role\nmetadata: {name: a}\nrules: [" + strings.Repeat("a,", values) + "]\n"
	_, _, err := runOn(Options{}, strings.Repeat(role, maxRememberedValues/values+1))
	if err == nil || !strings.Contains(err.Error(), "values together: split the input") {
		t.Errorf("got %v", err)
	}
}
