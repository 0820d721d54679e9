FROM node:24-slim
WORKDIR /app
COPY . .
RUN npm install --omit=dev --no-audit --no-fund
USER 65532:65532
CMD ["node", "--import", "tsx", "main.ts"]
