-- quorate level 1
CREATE UNIQUE INDEX owners ON tokens (user);
