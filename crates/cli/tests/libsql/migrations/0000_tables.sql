CREATE TABLE `customers` (`id` integer PRIMARY KEY NOT NULL, `name` text);
--> statement-breakpoint
CREATE TABLE `orders` (
  `id` integer PRIMARY KEY NOT NULL,
  `customer` integer NOT NULL REFERENCES `customers`(`id`) ON DELETE cascade,
  `cents` integer NOT NULL
);
--> statement-breakpoint
INSERT INTO `customers` VALUES (1, 'first');
--> statement-breakpoint
INSERT INTO `orders` VALUES (1, 1, 100);
