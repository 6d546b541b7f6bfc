package seal

import (
	"bytes"
	"testing"
)

func testKey(t *testing.T, filler byte) Key {
	key, err := DeriveKey(bytes.Repeat([]byte{filler}, MinSecretBytes))
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestOpenNeedsTheSameKeyAndVolume(t *testing.T) {
	public, err := ParsePublicKey(testKey(t, 1).Public().String())
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := public.Seal("volume", "token")
	if err != nil {
		t.Fatal(err)
	}
	if token, err := testKey(t, 1).Open("volume", sealed); token != "token" {
		t.Errorf("got %q, %v", token, err)
	}
	if _, err := testKey(t, 2).Open("volume", sealed); err == nil {
		t.Error("another key opened the token")
	}
	if _, err := testKey(t, 1).Open("other", sealed); err == nil {
		t.Error("the token was accepted for another volume")
	}
	if _, err := testKey(t, 1).Open("volume", ""); err == nil {
		t.Error("an empty text was accepted")
	}
}

func TestShortSecretIsRejected(t *testing.T) {
	if _, err := DeriveKey([]byte("short")); err == nil {
		t.Error("a short secret was accepted")
	}
}
