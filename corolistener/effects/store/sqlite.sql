-- Generated from schema.py.
CREATE TABLE alembic_version (
	version_num VARCHAR(32) NOT NULL,
	CONSTRAINT alembic_version_pkc PRIMARY KEY (version_num)
);
CREATE TABLE configuration (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	version BIGINT,
	sha256 TEXT,
	PRIMARY KEY (id)
);
CREATE TABLE event (
	id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
	process TEXT NOT NULL,
	number BIGINT NOT NULL,
	time DATETIME NOT NULL,
	boot TEXT NOT NULL,
	boot_ms BIGINT NOT NULL,
	ring TEXT,
	node BIGINT NOT NULL,
	severity TEXT NOT NULL,
	code TEXT NOT NULL,
	fields JSON NOT NULL,
	vm TEXT,
	nodes TEXT,
	CONSTRAINT event_once UNIQUE (process, number)
);
CREATE TABLE hook_run (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	hook TEXT,
	verb TEXT,
	status TEXT,
	output TEXT,
	PRIMARY KEY (id)
);
CREATE TABLE mastership (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	quorate BOOLEAN,
	master BIGINT,
	answer JSON,
	PRIMARY KEY (id)
);
CREATE TABLE node (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	node BIGINT,
	member BOOLEAN,
	eligible BOOLEAN,
	priority BIGINT,
	answer JSON,
	PRIMARY KEY (id)
);
CREATE TABLE obligation (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	vm TEXT,
	node BIGINT,
	why TEXT,
	PRIMARY KEY (id)
);
CREATE TABLE placement (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	vm TEXT,
	node BIGINT,
	generation BIGINT,
	PRIMARY KEY (id)
);
CREATE TABLE vm (
	id INTEGER NOT NULL,
	observer BIGINT NOT NULL,
	since DATETIME NOT NULL,
	until DATETIME,
	vm TEXT,
	state TEXT,
	answer JSON,
	PRIMARY KEY (id)
);
CREATE INDEX configuration_until ON configuration (until, observer);
CREATE INDEX event_code ON event (code, id);
CREATE INDEX event_time ON event (time);
CREATE INDEX hook_run_until ON hook_run (until, observer);
CREATE INDEX mastership_until ON mastership (until, observer);
CREATE INDEX node_until ON node (until, observer, node);
CREATE INDEX obligation_until ON obligation (until, observer, vm);
CREATE INDEX placement_until ON placement (until, observer, vm);
CREATE INDEX vm_until ON vm (until, observer, vm);
INSERT INTO alembic_version VALUES ('0002');
