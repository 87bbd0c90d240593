-- A rebuild of the parent table must keep its orders.
PRAGMA foreign_keys=OFF;--> statement-breakpoint
CREATE TABLE `__new_customers` (`id` integer PRIMARY KEY NOT NULL, `name` text NOT NULL UNIQUE);
--> statement-breakpoint
INSERT INTO `__new_customers` SELECT `id`, `name` FROM `customers`;--> statement-breakpoint
DROP TABLE `customers`;--> statement-breakpoint
ALTER TABLE `__new_customers` RENAME TO `customers`;--> statement-breakpoint
PRAGMA foreign_keys=ON;
