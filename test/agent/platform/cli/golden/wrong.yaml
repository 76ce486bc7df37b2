# what a user mistypes
gossip-prt: 8000
relay: perhaps
