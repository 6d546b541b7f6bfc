package mounttable

import "testing"

func TestFindReturnsTheTopmostMount(t *testing.T) {
	const table = `20 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 20 0:40 / /a\040-\040b rw,nosuid - tmpfs tmpfs rw
31 30 0:41 / /a\040-\040b ro,nosuid shared:7 master:2 - fuse.curvefs mds://host:8300/home rw,user_id=0
`
	want := Entry{Device: "0:41", Type: "fuse.curvefs", ReadOnly: true}
	if got := findInTable(table, "/a - b"); !got.IsCurveFS() || *got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := findInTable(table, "/"); got == nil || got.IsCurveFS() || got.ReadOnly {
		t.Errorf("the root is %+v", got)
	}
	if got := findInTable(table, "/a"); got != nil {
		t.Errorf("a directory without a mount is %+v", got)
	}
}
